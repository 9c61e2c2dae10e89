import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.google.protobuf.DescriptorProtos.FileDescriptorSet;
import com.google.protobuf.Descriptors.Descriptor;
import com.google.protobuf.Descriptors.FileDescriptor;
import com.google.protobuf.DynamicMessage;
import com.google.protobuf.util.JsonFormat;
import com.squareup.wire.schema.internal.parser.MessageElement;
import com.squareup.wire.schema.internal.parser.TypeElement;
import io.apicurio.registry.resolver.ParsedSchema;
import io.apicurio.registry.serde.avro.AvroDeserializer;
import io.apicurio.registry.serde.avro.AvroSerializer;
import io.apicurio.registry.serde.config.SerdeConfig;
import io.apicurio.registry.serde.protobuf.MessageIndexesUtil;
import io.apicurio.registry.serde.protobuf.ProtobufDeserializer;
import io.apicurio.registry.serde.protobuf.ProtobufSerializer;
import io.apicurio.registry.utils.protobuf.schema.ProtobufSchema;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.avro.Schema;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.generic.GenericRecord;
import org.apache.avro.io.DecoderFactory;

/** Serializes the `writes` and deserializes the `reads` of the job on stdin, with the registry at the URL in the argument. */
public final class Serializers {
    private static final ObjectMapper JSON = new ObjectMapper();

    /** Apicurio's deserializer skips the message indexes. Confluent's counts the `message` declarations of the served text, as this one does. */
    private static final class IndexedDeserializer extends ProtobufDeserializer<DynamicMessage> {
        IndexedDeserializer(ConfluentApi registry) {
            super(registry);
        }

        @Override
        protected DynamicMessage readData(ParsedSchema<ProtobufSchema> schema, ByteBuffer buffer, int start, int length) {
            try {
                var input = new ByteArrayInputStream(buffer.array(), buffer.arrayOffset() + start, length);
                var names = new ArrayList<String>();
                List<TypeElement> types = schema.getParsedSchema().getProtoFileElement().getTypes();
                for (int index : MessageIndexesUtil.readFrom(input)) {
                    TypeElement message = types.stream().filter(MessageElement.class::isInstance).toList().get(index);
                    names.add(message.getName());
                    types = message.getNestedTypes();
                }
                return DynamicMessage.parseFrom(message(schema.getParsedSchema().getFileDescriptor(), names), input);
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        }
    }

    private static Descriptor message(FileDescriptor file, List<String> names) {
        Descriptor message = file.findMessageTypeByName(names.get(0));
        for (String name : names.subList(1, names.size())) {
            message = message.findNestedTypeByName(name);
        }
        return message;
    }

    /** Returns the last file of a set, in which each file follows its imports. */
    private static FileDescriptor link(byte[] descriptors) throws Exception {
        var files = new HashMap<String, FileDescriptor>();
        FileDescriptor last = null;
        for (var file : FileDescriptorSet.parseFrom(descriptors).getFileList()) {
            last = FileDescriptor.buildFrom(file, file.getDependencyList().stream().map(files::get).toArray(FileDescriptor[]::new));
            files.put(file.getName(), last);
        }
        return last;
    }

    private static byte[] write(ConfluentApi registry, JsonNode write) throws Exception {
        boolean registers = write.get("registers").asBoolean();
        // Apicurio's validation knows only top-level messages.
        var config = new SerdeConfig(Map.of(SerdeConfig.AUTO_REGISTER_ARTIFACT, registers, SerdeConfig.FIND_LATEST_ARTIFACT, !registers,
            SerdeConfig.SEND_INDEXES, true, SerdeConfig.SEND_TYPE_REF, false, SerdeConfig.VALIDATION_ENABLED, false));
        String topic = write.get("topic").asText(), value = write.get("value").toString();
        if (write.has("avro")) {
            Schema schema = new Schema.Parser().parse(write.get("avro").asText());
            var serializer = new AvroSerializer<GenericRecord>(registry);
            serializer.configure(config, false);
            return serializer.serializeData(topic, new GenericDatumReader<GenericRecord>(schema).read(null, DecoderFactory.get().jsonDecoder(schema, value)));
        }
        var names = List.of(write.get("message").asText().split("\\."));
        var builder = DynamicMessage.newBuilder(message(link(write.get("descriptors").binaryValue()), names));
        JsonFormat.parser().merge(value, builder);
        var serializer = new ProtobufSerializer<DynamicMessage>(registry);
        serializer.configure(config, false);
        return serializer.serializeData(topic, builder.build());
    }

    /** Returns the full name of the record's type, and its value. */
    private static List<Object> read(ConfluentApi registry, JsonNode read) throws Exception {
        String topic = read.get("topic").asText();
        byte[] data = read.get("data").binaryValue();
        if (read.get("type").asText().equals("AVRO")) {
            var deserializer = new AvroDeserializer<GenericRecord>(registry);
            deserializer.configure(new SerdeConfig(Map.of()), false);
            GenericRecord record = deserializer.deserializeData(topic, data);
            return List.of(record.getSchema().getFullName(), JSON.readTree(record.toString()));
        }
        var deserializer = new IndexedDeserializer(registry);
        deserializer.configure(new SerdeConfig(Map.of()), false);
        DynamicMessage message = deserializer.deserializeData(topic, data);
        return List.of(message.getDescriptorForType().getFullName(), JSON.readTree(JsonFormat.printer().print(message)));
    }

    public static void main(String[] arguments) throws Exception {
        var registry = new ConfluentApi(arguments[0]);
        JsonNode job = JSON.readTree(System.in);
        var written = new ArrayList<byte[]>();
        for (JsonNode it : job.get("writes")) {
            written.add(write(registry, it));
        }
        var read = new ArrayList<Object>();
        for (JsonNode it : job.get("reads")) {
            read.add(read(registry, it));
        }
        JSON.writeValue(System.out, Map.of("written", written, "read", read));
    }
}
