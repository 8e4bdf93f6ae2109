// Sends numbered, durable messages with rhea, several at a time, and has no recovery code.
// tests/interop/sender_test.go describes the commands.
'use strict';

const { connectWatched } = require('./watched_connection.js');

const WINDOW = 8; // messages in flight

class ContinuousSender {
  sent = 0;
  completed = 0;
  stopped = false;
  failure = null;

  constructor(url, queue, anonymous) {
    const connection = connectWatched(url, (reason) => this.fail(reason));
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

module.exports = { commands };
