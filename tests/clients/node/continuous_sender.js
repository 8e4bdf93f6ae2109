// Sends numbered, durable messages with rhea, several at a time, and has no recovery code. It reads one command per line and replies
// with one line. tests/interop/sender_test.go describes the commands.
'use strict';

const readline = require('node:readline');
const rhea = require('rhea');

const WINDOW = 8; // messages in flight

class ContinuousSender {
  sent = 0;
  completed = 0;
  stopped = false;
  failure = null;

  constructor(url, queue, anonymous) {
    const connection = rhea.create_container().connect({ host: url.hostname, port: url.port, reconnect: false });
    for (const event of ['sender_close', 'session_close', 'connection_close', 'disconnected']) {
      connection.on(event, (context) => {
        const error = context.error ?? context.sender?.error ?? context.session?.error ?? connection.error;
        this.fail(`${event}: ${error?.description ?? error}`);
      });
    }
    this.to = anonymous ? queue : undefined;
    this.link = connection.open_sender({ target: anonymous ? {} : { address: queue } });
    this.link.on('sendable', () => this.fillWindow());
    this.link.on('settled', ({ delivery }) => this.settled(delivery));
  }

  fillWindow() {
    while (!this.stopped && this.link.sendable() && this.sent - this.completed < WINDOW) {
      this.sent++;
      const delivery = this.link.send({ to: this.to, body: String(this.sent), durable: true });
      delivery.number = this.sent;
    }
  }

  settled(delivery) {
    const outcome = delivery.remote_state?.constructor.composite_type;
    if (outcome !== 'accepted') {
      this.fail(`the outcome of message ${delivery.number} is ${outcome}`);
      return;
    }
    this.completed++;
    this.fillWindow();
  }

  fail(reason) {
    this.failure ??= reason;
    this.stopped = true;
  }
}

const byQueue = new Map();

const commands = {
  'sender-start': (url, queue, kind) => {
    byQueue.set(queue, new ContinuousSender(new URL(url), queue, kind === 'anonymous'));
    return 'started';
  },
  'sender-status': (queue) => {
    const { failure, sent, completed } = byQueue.get(queue);
    return failure ? `error: ${failure}` : `${sent} ${completed}`;
  },
  'sender-stop': (queue) => {
    byQueue.get(queue).stopped = true;
    return 'stopped';
  },
};

const input = readline.createInterface({ input: process.stdin });
input.on('line', (line) => {
  const [command, ...args] = line.split(' ');
  console.log(commands[command](...args));
});
input.on('close', () => process.exit(0));
