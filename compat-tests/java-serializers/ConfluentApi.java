import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import io.apicurio.registry.resolver.client.RegistryArtifactReference;
import io.apicurio.registry.resolver.client.RegistryClientFacade;
import io.apicurio.registry.resolver.client.RegistryVersionCoordinates;
import io.apicurio.registry.resolver.strategy.ArtifactReference;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.HttpURLConnection;
import java.net.Proxy;
import java.net.URI;
import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;

/** Sends the requests of Apicurio's serializers to Confluent's REST API. An artifact is a subject, and both of its ids are the schema id. */
final class ConfluentApi implements RegistryClientFacade {
    private static final ObjectMapper JSON = new ObjectMapper();
    private final String url;

    ConfluentApi(String url) {
        this.url = url;
    }

    /** Sends a GET, or a POST if there is a body. */
    private JsonNode call(String path, Object body) {
        try {
            var connection = (HttpURLConnection) URI.create(url + path).toURL().openConnection(Proxy.NO_PROXY);
            if (body != null) {
                connection.setDoOutput(true);
                connection.setRequestProperty("Content-Type", "application/vnd.schemaregistry.v1+json");
                JSON.writeValue(connection.getOutputStream(), body);
            }
            if (connection.getResponseCode() != 200) {
                throw new IllegalStateException(path + ": " + JSON.readTree(connection.getErrorStream()));
            }
            return JSON.readTree(connection.getInputStream());
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private static String versions(String subject) {
        return "/subjects/" + URLEncoder.encode(subject, StandardCharsets.UTF_8) + "/versions";
    }

    private JsonNode byId(long id) {
        return call("/schemas/ids/" + id, null);
    }

    private JsonNode byVersion(String subject, String version) {
        return call(versions(subject) + "/" + (version == null ? "latest" : version), null);
    }

    private static RegistryVersionCoordinates coordinates(String group, JsonNode entry) {
        long id = entry.required("id").asLong();
        return RegistryVersionCoordinates.create(id, id, group, entry.required("subject").asText(), entry.required("version").asText());
    }

    private static List<RegistryArtifactReference> references(JsonNode entry) {
        var references = new ArrayList<RegistryArtifactReference>();
        for (JsonNode it : entry.path("references")) {
            references.add(RegistryArtifactReference.builder()
                .name(it.get("name").asText()).artifactId(it.get("subject").asText()).version(it.get("version").asText()).build());
        }
        return references;
    }

    @Override
    public RegistryVersionCoordinates createSchema(String type, String group, String subject, String version, String ifExists, boolean normalize,
                                                   String text, Set<RegistryArtifactReference> references) {
        var listed = references.stream()
            .map(it -> Map.of("name", it.getName(), "subject", it.getArtifactId(), "version", Integer.valueOf(it.getVersion()))).toList();
        return coordinates(group, call(versions(subject) + "?normalize=" + normalize, Map.of("schemaType", type, "schema", text, "references", listed)));
    }

    @Override
    public RegistryVersionCoordinates getVersionCoordinatesByGAV(String group, String subject, String version) {
        return coordinates(group, byVersion(subject, version));
    }

    @Override
    public String getSchemaByContentId(Long id) {
        return byId(id).get("schema").asText();
    }

    @Override
    public String getSchemaByGlobalId(long id, boolean dereferenced) {
        return getSchemaByContentId(id);
    }

    @Override
    public String getSchemaByGAV(String group, String subject, String version) {
        return byVersion(subject, version).get("schema").asText();
    }

    @Override
    public List<RegistryArtifactReference> getReferencesByContentId(long id) {
        return references(byId(id));
    }

    @Override
    public List<RegistryArtifactReference> getReferencesByGlobalId(long id) {
        return references(byId(id));
    }

    @Override
    public List<RegistryArtifactReference> getReferencesByGAV(String group, String subject, String version) {
        return references(byVersion(subject, version));
    }

    @Override
    public String getSchemaByContentHash(String hash) {
        throw new UnsupportedOperationException("Confluent's API has no content hashes");
    }

    @Override
    public List<RegistryArtifactReference> getReferencesByContentHash(String hash) {
        throw new UnsupportedOperationException("Confluent's API has no content hashes");
    }

    @Override
    public List<RegistryVersionCoordinates> searchVersionsByContent(String text, String type, ArtifactReference artifact, boolean normalize) {
        throw new UnsupportedOperationException("A look-up needs the references, which Apicurio does not pass");
    }

    @Override
    public Object getClient() {
        return this;
    }
}
