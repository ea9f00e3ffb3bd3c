import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.op.Cmp;
import io.etcd.jetcd.op.CmpTarget;
import io.etcd.jetcd.op.Op;
import io.etcd.jetcd.options.PutOption;
import io.etcd.jetcd.support.Observers;

/** Guards writes with a lock's fencing token, so that a holder that has lost the lock cannot write. */
public class Lock {
    static final String ENDPOINTS = System.getenv()
            .getOrDefault("ETCD_ENDPOINTS", "http://127.0.0.1:7400,http://127.0.0.1:7410,http://127.0.0.1:7420");

    /** The fencing token is the create revision of the key. */
    record Holder(long lease, ByteSequence key, long token) {}

    interface Work {
        void run(Holder holder) throws Exception;
    }

    public static void main(String[] args) throws Exception {
        try (var etcd = Client.builder().endpoints(ENDPOINTS.split(",")).build()) {
            withLock(etcd, alice -> {
                write(etcd, alice, "alice");
                // As if Alice had stalled until her lease expired.
                etcd.getLeaseClient().revoke(alice.lease()).get(30, SECONDS);
                withLock(etcd, bob -> {
                    write(etcd, bob, "bob");
                    write(etcd, alice, "alice");
                });
            });
        }
    }

    static void withLock(Client etcd, Work work) throws Exception {
        var leases = etcd.getLeaseClient();
        long lease = leases.grant(60).get(30, SECONDS).getID();
        try (var keepAlive = leases.keepAlive(lease, Observers.observer(response -> {}))) {
            var key = etcd.getLockClient().lock(bytes("/locks/report"), lease).get().getKey();
            var found = etcd.getKVClient().get(key).get(30, SECONDS).getKvs();
            if (found.isEmpty()) {
                throw new IllegalStateException("the lock has already expired");
            }
            work.run(new Holder(lease, key, found.get(0).getCreateRevision()));
        } finally {
            // Releases the lock. If this fails, the lease has expired or soon will.
            leases.revoke(lease).orTimeout(30, SECONDS).exceptionally(error -> null).join();
        }
    }

    /** Checks the token and writes in one transaction. After a separate check, the lock could still expire. */
    static void write(Client etcd, Holder lock, String author) throws Exception {
        var response = etcd.getKVClient().txn()
                .If(new Cmp(lock.key(), Cmp.Op.EQUAL, CmpTarget.createRevision(lock.token())))
                .Then(Op.put(bytes("/report/author"), bytes(author), PutOption.DEFAULT))
                .commit()
                .get(30, SECONDS);
        var outcome = response.isSucceeded() ? "accepted" : "refused";
        System.out.println(author + " writes with token " + lock.token() + ": " + outcome);
    }

    static ByteSequence bytes(String text) {
        return ByteSequence.from(text, UTF_8);
    }
}
