import java.nio.file.Files;
import java.nio.file.Path;
import org.apache.avro.AvroRuntimeException;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

/** For each line "reader TAB writer", prints "result TAB the reader as Java prints it". */
public class Compare {
    public static void main(String[] args) throws Exception {
        for (String line : Files.readAllLines(Path.of(args[0]))) {
            String[] texts = line.split("\t");
            try {
                Schema reader = parse(texts[0]);
                System.out.println(check(reader, parse(texts[1])) + "\t" + reader);
            } catch (AvroRuntimeException invalid) {
                System.out.println("INVALID\t");
            }
        }
    }

    static Schema parse(String text) {
        return new Schema.Parser().setValidateDefaults(false).parse(text);
    }

    static String check(Schema reader, Schema writer) {
        try {
            return SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getType().name();
        } catch (AvroRuntimeException ambiguousAlias) {
            return "THROWS";
        }
    }
}
