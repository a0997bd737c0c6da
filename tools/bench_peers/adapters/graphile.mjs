// graphile-worker with the settings from the performance page of its documentation. See protocol.py for the commands.
import { openSync, writeSync } from "node:fs";
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";

const config = JSON.parse(process.env.BENCH_CONFIG);
const { Logger, makeWorkerUtils, run, runMigrations } = createRequire(`${config.home}/`)("graphile-worker");
const queueName = config.kind === "sequence" ? "one" : undefined;
const options = {
  logger: new Logger(() => (level, message) => level === "error" && console.error(message)),
  preset: {
    worker: {
      connectionString: config.url,
      concurrentJobs: config.kind === "wait" ? config.concurrency : 24,
      maxPoolSize: 25,
      localQueue: { size: 500 },
      completeJobBatchDelay: 0,
      failJobBatchDelay: 0,
      ...config.settings,
      // A sequence has nothing to batch, and can wait for a poll after each job.
      ...(queueName && { concurrentJobs: 1, localQueue: { size: -1 }, completeJobBatchDelay: -1, pollInterval: 1 }),
    },
  },
};
const jobLog = config.job_log && openSync(config.job_log, "a");
const startTimes = new Map();
const emit = (event, value) => console.log(JSON.stringify({ event, value }));
const microseconds = () => Number(process.hrtime.bigint() / 1000n);

async function bench({ value }) {
  startTimes.set(value, microseconds());
  if (startTimes.size === 1) emit("started", Date.now() / 1000);
  if (startTimes.size === config.count) {
    emit("ran", config.kind === "pickup" ? Array.from(startTimes, ([sent, start]) => start - sent) : []);
  }
  if (config.kind === "wait") await sleep(config.wait_seconds * 1000);
  if (config.kind === "open") {
    await sleep(config.handler_seconds * 1000);
    writeSync(jobLog, `${JSON.stringify([Number(value), startTimes.get(value), microseconds()])}\n`);
  }
}

async function produce(jobsPerCall, enqueue) {
  const utils = await makeWorkerUtils(options);
  await enqueue(utils, 0);
  const start = performance.now();
  for (let value = jobsPerCall; value < config.count; value += jobsPerCall) await enqueue(utils, value);
  emit("enqueued", ((config.count - jobsPerCall) * 1000) / (performance.now() - start));
  await utils.release();
}

function enqueueBatch(utils, first) {
  const length = Math.min(config.batch_size, config.count - first);
  const job = (_, i) => ({ identifier: "bench", queueName, payload: { value: first + i } });
  return utils.addJobs(Array.from({ length }, job));
}

async function enqueueAndPause(utils) {
  const [shortest, longest] = config.gap_seconds;
  await utils.addJob("bench", { value: microseconds() });
  await sleep(1000 * (shortest + Math.random() * (longest - shortest)));
}

async function produceSteadily() {
  const utils = await makeWorkerUtils(options);
  const start = microseconds();
  const tick = config.tick_seconds * 1000;
  emit("started", start);
  for (let sent = 0; sent < config.count; ) {
    await sleep(tick - (((microseconds() - start) / 1000) % tick));
    const now = microseconds();
    const due = Math.min(config.count, Math.floor(((now - start) * config.rate) / 1e6));
    const values = Array.from({ length: due - sent }, (_, i) => String(now + i).padStart(config.argument_bytes, "0"));
    if (values.length) await utils.addJobs(values.map((value) => ({ identifier: "bench", payload: { value } })));
    sent = due;
  }
  emit("enqueued", null);
  await utils.release();
}

await {
  install: () => runMigrations(options),
  single: () => produce(1, (utils, value) => utils.addJob("bench", { value })),
  bulk: () => produce(config.batch_size, enqueueBatch),
  paced: () => produce(1, enqueueAndPause),
  steady: produceSteadily,
  work: () => run({ ...options, taskList: { bench } }),
}[config.command]();
