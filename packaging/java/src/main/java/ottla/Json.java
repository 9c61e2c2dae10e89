package ottla;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/** The JSON of {@code ottla test-cluster}. A library for it could clash with the class path of the tests. */
final class Json {
    private static final int MAX_DEPTH = 16;
    private static final Pattern LITERAL = Pattern.compile("null|true|false|-?\\d+(\\.\\d+)?([eE][-+]?\\d+)?");

    private final String text;
    private int position;

    private Json(String text) {
        this.text = text;
    }

    /** Encodes a map, an integer or a string as one line of ASCII. */
    static String encode(Object value) {
        if (value instanceof Map) {
            return ((Map<?, ?>) value).entrySet().stream()
                    .map(entry -> encode(entry.getKey()) + ":" + encode(entry.getValue()))
                    .collect(Collectors.joining(",", "{", "}"));
        }
        if (value instanceof Integer) {
            return value.toString();
        }
        StringBuilder quoted = new StringBuilder("\"");
        for (char c : ((String) value).toCharArray()) {
            boolean isPlain = c >= ' ' && c <= '~' && c != '"' && c != '\\';
            quoted.append(isPlain ? String.valueOf(c) : String.format("\\u%04x", (int) c));
        }
        return quoted.append('"').toString();
    }

    /** Decodes an object into maps, lists, strings, doubles, booleans and nulls. */
    static Map<?, ?> decode(String text) {
        Json json = new Json(text);
        try {
            json.expect('{');
            Map<?, ?> object = json.object(0);
            require(text.substring(json.position).isBlank());
            return object;
        } catch (IllegalArgumentException | IndexOutOfBoundsException e) {
            String start = text.substring(0, Math.min(text.length(), 200));
            throw new ClusterException("expected a JSON object, but read " + encode(start));
        }
    }

    private Object value(int depth) {
        require(depth < MAX_DEPTH);
        if (accept('{')) {
            return object(depth);
        }
        if (accept('[')) {
            List<Object> items = new ArrayList<>();
            sequence(']', () -> items.add(value(depth + 1)));
            return items;
        }
        if (accept('"')) {
            return string();
        }
        Matcher literal = LITERAL.matcher(text).region(position, text.length());
        require(literal.lookingAt());
        position = literal.end();
        switch (literal.group()) {
            case "null":
                return null;
            case "true":
            case "false":
                return Boolean.valueOf(literal.group());
            default:
                return Double.valueOf(literal.group());
        }
    }

    private Map<?, ?> object(int depth) {
        Map<String, Object> fields = new LinkedHashMap<>();
        sequence('}', () -> {
            expect('"');
            String key = string();
            expect(':');
            fields.put(key, value(depth + 1));
        });
        return fields;
    }

    private void sequence(char end, Runnable readItem) {
        if (!accept(end)) {
            do {
                readItem.run();
            } while (accept(','));
            expect(end);
        }
    }

    private String string() {
        StringBuilder string = new StringBuilder();
        for (char c; (c = text.charAt(position++)) != '"'; ) {
            if (c != '\\') {
                string.append(c);
            } else if ((c = text.charAt(position++)) == 'u') {
                string.append((char) Integer.parseInt(text, position, position + 4, 16));
                position += 4;
            } else {
                string.append("\"\\/\b\f\n\r\t".charAt("\"\\/bfnrt".indexOf(c)));
            }
        }
        return string.toString();
    }

    private boolean accept(char expected) {
        while (Character.isWhitespace(text.charAt(position))) {
            position++;
        }
        boolean matches = text.charAt(position) == expected;
        position += matches ? 1 : 0;
        return matches;
    }

    private void expect(char expected) {
        require(accept(expected));
    }

    private static void require(boolean isValid) {
        if (!isValid) {
            throw new IllegalArgumentException();
        }
    }
}
