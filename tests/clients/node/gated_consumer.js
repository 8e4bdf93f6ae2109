// Consumes messages with rhea up to a limit, and has no recovery code. tests/interop/consumer_test.go describes the commands.
'use strict';

const { connectWatched } = require('./watched_connection.js');

class GatedConsumer {
  prefetched = [];
  processed = []; // bodies
  limit = 0;
  failure = null;

  constructor(url, queue) {
    const connection = connectWatched(url, (reason) => {
      this.failure ??= reason;
    });
    connection.open_receiver({ source: queue, autoaccept: false }).on('message', ({ delivery, message }) => {
      this.prefetched.push({ delivery, message });
      this.process();
    });
  }

  setLimit(limit) {
    this.limit = limit;
    this.process();
  }

  process() {
    for (const { delivery, message } of this.prefetched.splice(0, this.limit - this.processed.length)) {
      this.processed.push(message.body);
      delivery.accept();
    }
  }
}

const byQueue = new Map();

const commands = {
  'consumer-start': (url, queue) => {
    byQueue.set(queue, new GatedConsumer(new URL(url), queue));
    return 'started';
  },
  'consumer-limit': (queue, limit) => {
    byQueue.get(queue).setLimit(Number(limit));
    return 'set';
  },
  'consumer-status': (queue) => {
    const { failure, processed } = byQueue.get(queue);
    return failure ? `error: ${failure}` : processed.join(' ');
  },
};

module.exports = { commands };
