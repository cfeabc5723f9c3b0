// Graphile Worker with its fastest settings: a local queue, and completions in batches.
// It speaks the protocol of protocol.py. Its packages are in the folder that BENCH_PACKAGES names.

import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { gunzipSync } from "node:zlib";

const require = createRequire(join(process.env.BENCH_PACKAGES, "runner.js"));
const { Logger, makeWorkerUtils, run, runMigrations } = require("graphile-worker");
const { Client } = require("pg");

const CONCURRENT_JOBS = 24;
const LOCAL_QUEUE_JOBS = 500;
const DONE_POLL_MS = 5;

const request = JSON.parse(process.argv[2]);
const options = {
  connectionString: request.url,
  logger: new Logger(() => (level, message) => level === "error" && console.error(message)),
};

async function install() {
  await runMigrations(options);
  return {};
}

// Enqueue in bulk, one statement per batch.
async function enqueue() {
  const jobs = payloads().map((payload) => ({ identifier: "noop", payload }));
  const utils = await makeWorkerUtils(options);
  const read = stopwatch();
  for (let first = 0; first < jobs.length; first += request.batch) {
    await utils.addJobs(jobs.slice(first, first + request.batch));
  }
  return read();
}

// Run one worker until the table of jobs is empty. The driver parses each payload.
async function drain() {
  const { promise: handled, resolve } = Promise.withResolvers();
  let left = request.count;
  const noop = () => void (--left || resolve());
  const worker = {
    concurrentJobs: CONCURRENT_JOBS,
    maxPoolSize: CONCURRENT_JOBS + 1,
    localQueue: { size: LOCAL_QUEUE_JOBS },
    completeJobBatchDelay: 0,
    failJobBatchDelay: 0,
  };
  const client = new Client(options);
  await client.connect();
  const file = new URL("../sql/graphile_unfinished.sql", import.meta.url);
  const unfinished = readFileSync(file, "utf8");
  // It claims by a plan that needs statistics, which autovacuum would gather only after a minute.
  await client.query("analyze");
  const read = stopwatch();
  await run({ ...options, taskList: { noop }, crontab: "", preset: { worker } });
  await handled;
  while ((await client.query(unfinished)).rows[0].unfinished) await sleep(DONE_POLL_MS);
  return read();
}

function payloads() {
  const lines = request.payloads && gunzipSync(readFileSync(request.payloads)).toString().trim();
  const all = lines ? lines.split("\n").map((line) => JSON.parse(line).args) : [{ n: 1 }];
  return Array.from({ length: request.count }, (_, number) => all[number % all.length]);
}

function stopwatch() {
  const [wall, cpu] = [performance.now(), process.cpuUsage()];
  return () => {
    const { user, system } = process.cpuUsage(cpu);
    return { seconds: (performance.now() - wall) / 1e3, cpu_seconds: (user + system) / 1e6 };
  };
}

const result = await { install, enqueue, drain }[request.command]();
process.stdout.write(`${JSON.stringify({ event: "result", ...result })}\n`, () => process.exit(0));
