// SERVERS produce TOPIC CODECS COUNT: numbers, each printed once it is acknowledged; SERVERS consume TOPIC GROUP.
const { CompressionTypes, Kafka, logLevel } = require('kafkajs')

const [servers, what, topic, ...rest] = process.argv.slice(2)
const { CA, LOGIN, PASSWORD } = process.env
const login = CA && {
  ssl: { ca: [require('fs').readFileSync(CA, 'utf-8')] },
  sasl: { mechanism: 'scram-sha-256', username: LOGIN, password: PASSWORD },
}
const kafka = new Kafka({
  ...login,
  brokers: servers.split(','),
  logLevel: logLevel.NOTHING,
  retry: { retries: 30, maxRetryTime: 2000 },
})

async function produce(codecs, count) {
  let next = 0
  for (const codec of codecs.split(',')) {
    const producer = kafka.producer({ idempotent: true, maxInFlightRequests: 1, allowAutoTopicCreation: true })
    await producer.connect()
    for (const end = next + Number(count); next < end; next += 50) {
      // One key, and so one partition: kafkajs 2.2 drops records of a call that several nodes share when one of them dies.
      const messages = Array.from({ length: 50 }, (_, at) => ({ key: `${next}`, value: `${next + at}` }))
      await producer.send({ topic, messages, compression: codec === 'gzip' ? CompressionTypes.GZIP : 0 })
      messages.forEach((message) => console.log(message.value))
    }
    await producer.disconnect()
  }
}

async function consume(groupId) {
  const consumer = kafka.consumer({
    groupId,
    sessionTimeout: 6000,
    heartbeatInterval: 500,
    maxWaitTimeInMs: 500,
    metadataMaxAge: 1000,
    retry: { retries: 30, maxRetryTime: 1000, restartOnFailure: async () => true },
  })
  // kafkajs 2.2 replaces its fetchers when the list of brokers changes. If it is disconnected meanwhile, it still starts the new
  // ones, which spin for ever. No replacement is under way just after a fetch has started.
  const nextFetch = () => new Promise((resolve) => consumer.on(consumer.events.FETCH_START, resolve))
  process.on('SIGTERM', async () => {
    await nextFetch()
    await consumer.disconnect()
    process.exit(0)
  })
  await consumer.connect()
  await consumer.subscribe({ topics: [topic], fromBeginning: true })
  await consumer.run({ eachMessage: async ({ message }) => console.log(message.value.toString()) })
}

// `transactions/run` describes the commands.
async function transact() {
  const producer = kafka.producer({ transactionalId: topic, idempotent: true })
  await producer.connect()
  let transaction
  for await (const command of require('readline').createInterface({ input: process.stdin })) {
    if (command === 'commit' || command === 'abort') {
      await transaction[command]()
    } else {
      transaction = await producer.transaction()
      await transaction.send({ topic, messages: [0, 1, 2].map((partition) => ({ partition, value: command })) })
      const topics = [{ topic: 'input', partitions: [{ partition: 0, offset: command }] }]
      await transaction.sendOffsets({ consumerGroupId: topic, topics })
    }
    console.log(command)
  }
  await producer.disconnect()
}

({ produce, consume, transact })[what](...rest).catch((error) => {
  console.error(error)
  process.exit(1)
})
