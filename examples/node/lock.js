// Guards writes with a lock's fencing token, so that a holder that has lost the lock cannot write.

import { Etcd3 } from "etcd3";

const endpoints = process.env.ETCD_ENDPOINTS ?? "http://127.0.0.1:7400,http://127.0.0.1:7410,http://127.0.0.1:7420";
const etcd = new Etcd3({ hosts: endpoints.split(",") });
const lockKey = "/locks/report";

// Calls `work` with the lock's lease and its fencing token, which is the create revision of its key.
// etcd3 does not wait for a busy lock: it throws EtcdLockFailedError.
async function withLock(work) {
  const lock = await etcd.lock(lockKey).ttl(60).acquire();
  try {
    const lease = await lock.leaseId();
    const [key] = (await etcd.get(lockKey).exec()).kvs;
    if (key?.lease !== lease) throw new Error("the lock has already expired");
    await work({ lease, token: key.create_revision });
  } finally {
    await lock.release().catch(() => {}); // If this fails, the lease has expired or soon will.
  }
}

// Checks the token and writes in one transaction. After a separate check, the lock could still expire.
async function write({ token }, author) {
  const put = etcd.put("/report/author").value(author);
  const { succeeded } = await etcd.if(lockKey, "Create", "==", token).then(put).commit();
  console.log(`${author} writes with token ${token}: ${succeeded ? "accepted" : "refused"}`);
}

try {
  await withLock(async (alice) => {
    await write(alice, "alice");
    await etcd.leaseClient.leaseRevoke({ ID: alice.lease }); // As if Alice had stalled until her lease expired.
    await withLock(async (bob) => {
      await write(bob, "bob");
      await write(alice, "alice");
    });
  });
} finally {
  etcd.close();
}
