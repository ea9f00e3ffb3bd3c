import com.google.re2j.Pattern;
import com.google.re2j.PatternSyntaxException;
import java.util.Random;

/**
 * Generates topic patterns, and prints what Kafka's library makes of them. The argument is a list of topic names. Each line has a
 * verdict and a pattern. The verdict is "invalid", or a 1 or 0 for each name.
 */
public class Patterns {
    // Two groups avoid the library's bugs when case is ignored: it hangs on a range up to the Kelvin sign, and folds Ll only in part.
    static final String[] PARTS = ("a b A k s 1 - _ . a b - . . ( ) ( ) (?: (?i) (?i: (?-i) (?s) (?P<n> (?<m> (? (?= | | * + ? *? {2} {0} {1,}"
        + " {0,2} {,2} {2,1} {01} {1001} { } , [ ] [ ] [^ [a- ^ $ && ~~ : [:alpha:] [:^upper:] [:punct:] [:word:] [:no:] [a-k] [^b] [\\w-.]"
        + " \\ \\d \\D \\w \\W \\s \\S \\b \\B \\A \\z \\Z \\. \\- \\_ \\< \\Q \\E \\x61 \\x{2d} (?:\\x{212a}) \\x6 \\141 \\55 \\1 \\0 \\t \\e"
        + " \\pL \\PL \\p{Lu} \\P{Lu} (?-i:\\p{^Ll}) \\P{^Nd} \\pP \\p{Pd} \\p{Greek} \\P{Han} \\p{Common} \\p{Any} \\p{Alpha} \\p").split(" ");

    public static void main(String[] arguments) {
        Random random = new Random(1);
        StringBuilder output = new StringBuilder();
        for (int count = 0; count < 200_000; count++) {
            StringBuilder pattern = new StringBuilder();
            for (int parts = random.nextInt(1, 7); parts > 0; parts--) {
                pattern.append(PARTS[random.nextInt(PARTS.length)]);
            }
            try {
                Pattern compiled = Pattern.compile(pattern.toString());
                for (String name : arguments[0].split(",")) {
                    output.append(compiled.matcher(name).matches() ? '1' : '0');
                }
            } catch (PatternSyntaxException e) {
                output.append("invalid");
            }
            output.append(' ').append(pattern).append('\n');
        }
        System.out.print(output);
    }
}
