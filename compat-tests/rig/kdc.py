"""An MIT Kerberos realm in a directory, with its KDC on loopback."""
import os
import socket
import subprocess
from pathlib import Path

from .broker import free_port
from .process import DIES_WITH_US
from .wait import until

REALM = "OTTLA.TEST"
CONFIG = """
[libdefaults]
default_realm = {realm}
dns_lookup_kdc = false
dns_lookup_realm = false
dns_canonicalize_hostname = false
qualify_shortname = ""
rdns = false
udp_preference_limit = 1
[realms]
{realm} = {{
    kdc = 127.0.0.1:{port}
    kdc_listen = 127.0.0.1:{port}
    kdc_tcp_listen = 127.0.0.1:{port}
    database_name = {directory}/principals
    key_stash_file = {directory}/stash
}}
"""


class Kdc:
    def __init__(self, directory: Path) -> None:
        self.directory, self.config, port = directory, directory / "krb5.conf", free_port()
        self.config.write_text(CONFIG.format(realm=REALM, port=port, directory=directory))
        self.environment = {**os.environ, "KRB5_CONFIG": str(self.config), "KRB5_KDC_PROFILE": str(self.config)}
        self._run("kdb5_util", "create", "-s", "-r", REALM, "-P", "master")
        self.process = subprocess.Popen([*DIES_WITH_US, "krb5kdc", "-n", "-r", REALM], env=self.environment)

        def listens() -> bool:
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        until("the KDC listens", listens)

    def _run(self, *command: str) -> None:
        done = subprocess.run(command, env=self.environment, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr

    def keytab(self, principal: str) -> Path:
        return self.directory / (principal.replace("/", "-") + ".keytab")

    def add(self, principal: str) -> Path:
        self._run("kadmin.local", "-r", REALM, "addprinc", "-randkey", principal)
        return self.change_key(principal)

    def change_key(self, principal: str, keytab: Path | None = None) -> Path:
        """Gives the principal a new key, and appends that to a keytab."""
        keytab = keytab or self.keytab(principal)
        self._run("kadmin.local", "-r", REALM, "ktadd", "-k", str(keytab), principal)
        return keytab

    def log_in(self, principal: str) -> dict[str, str]:
        """Returns the environment of a process that has a ticket-granting ticket and no other."""
        cache = f"FILE:{self.keytab(principal)}.cache"
        self._run("kinit", "-k", "-t", str(self.keytab(principal)), "-c", cache, principal)
        return {**self.environment, "KRB5CCNAME": cache}

    def login_module(self, principal: str) -> str:
        return ("com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true "
                f'keyTab="{self.keytab(principal)}" principal="{principal}@{REALM}";')

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()
