package ottla.spring;

import org.junit.platform.launcher.LauncherSession;
import org.junit.platform.launcher.LauncherSessionListener;

/** Installs the adapter before the JUnit Platform discovers a test or starts Spring's global broker. JUnit finds it as a service. */
public final class SessionHook implements LauncherSessionListener {
    public SessionHook() {}

    @Override
    public void launcherSessionOpened(LauncherSession session) {
        EmbeddedKafkaAdapter.install();
    }
}
