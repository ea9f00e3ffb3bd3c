// Shows that the Java client jetcd works unchanged with Balsa.
import static java.nio.charset.StandardCharsets.UTF_8;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.op.Cmp;
import io.etcd.jetcd.op.CmpTarget;
import io.etcd.jetcd.op.Op;
import io.etcd.jetcd.options.*;
import io.etcd.jetcd.support.Observers;
import java.util.List;
import java.util.concurrent.*;
import java.util.stream.Stream;

class Client {
    static io.etcd.jetcd.Client client;

    static ByteSequence at(String name) {
        return text("clients/java/" + name);
    }

    static ByteSequence text(String text) {
        return ByteSequence.from(text, UTF_8);
    }

    static <T> T get(Future<T> answer) throws Exception {
        return answer.get(10, TimeUnit.SECONDS);
    }

    static void same(Object expected, Object got) {
        if (!expected.equals(got)) throw new AssertionError("expected " + expected + ", got " + got);
    }

    static String value(String key) throws Exception {
        return get(client.getKVClient().get(at(key))).getKvs().get(0).getValue().toString();
    }

    /** The first `count` events of a key since a revision. */
    static List<String> events(String key, long since, int count) throws Exception {
        var events = new LinkedBlockingQueue<String>();
        var option = WatchOption.builder().withRevision(since).build();
        try (var watch = client.getWatchClient().watch(at(key), option, answer -> answer.getEvents().forEach(
                event -> events.add(event.getEventType() + " " + event.getKeyValue().getValue())))) {
            var seen = new java.util.ArrayList<String>();
            while (seen.size() < count) seen.add(String.valueOf(events.poll(10, TimeUnit.SECONDS)));
            return seen;
        }
    }

    static void keysAndWatch() throws Exception {
        var kv = client.getKVClient();
        long first = get(kv.put(at("a"), text("1"))).getHeader().getRevision();
        var second = get(kv.put(at("a"), text("2"), PutOption.builder().withPrevKV().build()));
        same("1", second.getPrevKv().getValue().toString());
        same(true, second.getHeader().getRevision() > first);
        for (boolean swaps : new boolean[] {true, false}) {
            var is2 = new Cmp(at("a"), Cmp.Op.EQUAL, CmpTarget.value(text("2")));
            same(swaps, get(kv.txn().If(is2).Then(Op.put(at("a"), text("3"), PutOption.DEFAULT)).commit()).isSucceeded());
        }
        same(1L, get(kv.delete(at("a"))).getDeleted());
        same(List.of("PUT 1", "PUT 2", "PUT 3", "DELETE "), events("a", first, 4));
    }

    static void lease() throws Exception {
        long id = get(client.getLeaseClient().grant(6)).getID();
        long put = get(client.getKVClient().put(at("leased"), text("x"), PutOption.builder().withLeaseId(id).build()))
                .getHeader().getRevision();
        try (var kept = client.getLeaseClient().keepAlive(id, Observers.observer(answer -> same(6L, answer.getTTL())))) {
            Thread.sleep(8000); // longer than the lease lasts by itself
            same("x", value("leased"));
        }
        same(List.of("DELETE "), events("leased", put + 1, 1));
    }

    static Void takeTurns() {
        try {
            long id = get(client.getLeaseClient().grant(10)).getID();
            for (int i = 0; i < 5; i++) {
                var key = get(client.getLockClient().lock(at("lock"), id)).getKey();
                get(client.getKVClient().put(at("turns"), text("" + (Integer.parseInt(value("turns")) + 1))));
                get(client.getLockClient().unlock(key));
            }
            return null;
        } catch (Exception failure) {
            throw new CompletionException(failure);
        }
    }

    static void election() throws Exception {
        var election = client.getElectionClient();
        long one = get(client.getLeaseClient().grant(10)).getID(), two = get(client.getLeaseClient().grant(10)).getID();
        var first = get(election.campaign(at("leader"), one, text("one")));
        var second = election.campaign(at("leader"), two, text("two"));
        same("one", get(election.leader(at("leader"))).getKv().getValue().toString());
        same(false, second.isDone());
        get(election.resign(first.getLeader()));
        get(second);
        same("two", get(election.leader(at("leader"))).getKv().getValue().toString());
        get(client.getLeaseClient().revoke(two));
    }

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, failure) -> {
            failure.printStackTrace();
            System.exit(1); // the library's threads would go on
        });
        var servers = Stream.of(args[0].split(",")).map(server -> "http://" + server).toArray(String[]::new);
        client = io.etcd.jetcd.Client.builder().endpoints(servers).build();
        get(client.getKVClient().delete(at(""), DeleteOption.builder().isPrefix(true).build()));
        keysAndWatch();
        lease();
        get(client.getKVClient().put(at("turns"), text("0")));
        var both = Stream.of(1, 2).map(i -> CompletableFuture.supplyAsync(Client::takeTurns, r -> new Thread(r).start())).toList();
        for (var one : both) get(one);
        same("10", value("turns"));
        election();
        System.out.println("ok");
        System.exit(0);
    }
}
