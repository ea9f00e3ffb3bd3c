import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandlers;
import java.time.Duration;
import java.time.Instant;
import java.util.Set;
import java.util.UUID;

/**
 * Withdraws from an account until it is empty. However many copies run, the balance never goes below zero.
 * Needs {@code balsa topic create accounts --index}.
 */
public class ByKey {
    static final String[] SERVERS = System.getenv()
            .getOrDefault("BOOTSTRAP_SERVERS", "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420").split(",");
    static final HttpClient CLIENT = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    static int node = 0;

    public static void main(String[] args) throws Exception {
        put(500, "If-None-Match", "*"); // Refused if another copy has opened the account.
        int withdrawn = 0;
        while (true) {
            var account = send(HttpRequest.newBuilder().GET());
            int balance = Integer.parseInt(account.body());
            if (balance < 10) {
                break;
            }
            if (put(balance - 10, "If-Match", account.headers().firstValue("ETag").orElseThrow())) {
                withdrawn += 10;
            }
        }
        System.out.println("withdrew " + withdrawn);
    }

    /** Returns whether the condition held. With the same Idempotency-Key, a retry gets the first attempt's result. */
    static boolean put(int balance, String condition, String version) throws Exception {
        var request = HttpRequest.newBuilder()
                .PUT(BodyPublishers.ofString(Integer.toString(balance)))
                .header(condition, version)
                .header("Idempotency-Key", UUID.randomUUID().toString());
        return send(request).statusCode() == 200;
    }

    /** Repeats a request unchanged, on one node after another, until it succeeds or its condition fails. */
    static HttpResponse<String> send(HttpRequest.Builder request) throws Exception {
        var deadline = Instant.now().plusSeconds(30);
        var failure = "";
        for (; Instant.now().isBefore(deadline); node = (node + 1) % SERVERS.length) {
            request.uri(URI.create("http://" + SERVERS[node] + "/topics/accounts/keys/ada"));
            try {
                var response = CLIENT.send(request.timeout(Duration.ofSeconds(3)).build(), BodyHandlers.ofString());
                if (response.statusCode() == 200 || response.statusCode() == 412) {
                    return response;
                }
                failure = response.body();
                if (!Set.of(409, 429, 503, 504).contains(response.statusCode())) {
                    break;
                }
            } catch (IOException error) {
                failure = error.toString();
            }
            Thread.sleep(100);
        }
        throw new IOException("the request failed, and a write may have happened: " + failure);
    }
}
