// Runs the rhea senders and consumers of tests/interop/workload_test.go. It reads one command per line and replies with one line.
'use strict';

const readline = require('node:readline');
const sender = require('./continuous_sender.js');
const consumer = require('./gated_consumer.js');
const roaming = require('./roaming.js');

const commands = { ...sender.commands, ...consumer.commands, ...roaming.commands };

const input = readline.createInterface({ input: process.stdin });
input.on('line', (line) => {
  const [command, ...args] = line.split(' ');
  console.log(commands[command](...args));
});
input.on('close', () => process.exit(0));
