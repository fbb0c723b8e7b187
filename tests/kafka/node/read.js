// read.js BROKERS TOPIC GROUP COUNT: prints COUNT records as a member of a group, and commits them.
import { argv, stdout } from 'node:process';
import kafkajs from 'kafkajs';

const [brokers, topic, groupId, count] = argv.slice(2);
const kafka = new kafkajs.Kafka({ brokers: brokers.split(','), logLevel: kafkajs.logLevel.NOTHING });
const consumer = kafka.consumer({ groupId, maxWaitTimeInMs: 200 });
let left = Number(count);

await consumer.connect();
await consumer.subscribe({ topic, fromBeginning: true });
await new Promise((resolve, reject) => {
  consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || reject(payload.error));
  const eachMessage = async ({ partition, message }) => {
    const headers = Object.entries(message.headers).map(([name, value]) => `${name}=${value}`);
    stdout.write(`${[partition, message.offset, message.timestamp, message.key, headers, message.value].join('|')}\n`);
    left -= 1;
    if (left === 0) resolve();
  };
  consumer.run({ eachMessage }).catch(reject);
});
await consumer.disconnect();
