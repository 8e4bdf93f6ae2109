// The rhea applications of tests/interop/sigterm_test.go, which describes the commands and the events.
'use strict';

const rhea = require('rhea');

const events = [];
let stopping = false;

// Sends and receives on one connection. After a reconnection it resends what has no outcome.
function start(name, mode, queue, list, username, password) {
  const urls = list.split(',').map((url) => new URL(url));
  const presettled = mode === 'presettled';
  const unanswered = new Map();
  const again = [];
  let attempts = 0;
  let count = 0;
  let connected = false;
  const connection = rhea.create_container().connect({
    username,
    password,
    connection_details() {
      const url = urls[attempts++ % urls.length];
      const transport = url.protocol === 'amqps:' ? 'tls' : 'tcp';
      return { host: url.hostname, port: url.port, transport, options: { rejectUnauthorized: false, servername: '' } };
    },
  });
  const sender = connection.open_sender({ target: queue, snd_settle_mode: presettled ? 1 : 0 });
  connection.open_receiver(queue);
  connection.on('message', ({ message }) => events.push(`${message.delivery_count ? 'marked' : 'got'}:${message.body}`));
  connection.on('sendable', () => { connected = true; });
  for (const [outcome, event] of [['accepted', 'sent'], ['released', 'error'], ['rejected', 'error']]) {
    sender.on(outcome, ({ delivery }) => {
      events.push(`${event}:${unanswered.get(delivery)}`);
      unanswered.delete(delivery);
    });
  }
  connection.on('connection_error', () => events.push(`error:${name}/${connection.error.condition}`));
  connection.on('disconnected', () => {
    if (presettled) events.push(`last:${name}/${count}`);
    connected = false;
    again.push(...unanswered.values());
    unanswered.clear();
  });
  setInterval(() => {
    if (!connected || !sender.sendable() || (stopping && again.length === 0)) return;
    const body = again.shift() ?? `${name}/${++count}`;
    const delivery = sender.send({ body, durable: true });
    if (presettled) events.push(`sent:${body}`);
    else unanswered.set(delivery, body);
  }, 20);
  return 'started';
}

module.exports.commands = {
  'roaming-start': start,
  'roaming-events': () => `events ${events.splice(0).join(' ')}`,
  'roaming-stop': () => (stopping = true),
};
