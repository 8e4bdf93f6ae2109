// The connection of the rhea clients that have no recovery code.
'use strict';

const rhea = require('rhea');

// Connects without reconnection, and calls fail with the reason when a link, a session or the connection ends.
function connectWatched(url, fail) {
  const connection = rhea.create_container().connect({ host: url.hostname, port: url.port, reconnect: false });
  for (const event of ['sender_close', 'receiver_close', 'session_close', 'connection_close', 'disconnected']) {
    connection.on(event, (context) => {
      const link = context.sender ?? context.receiver;
      const error = context.error ?? link?.error ?? context.session?.error ?? connection.error;
      fail(`${event}: ${error?.description ?? error}`);
    });
  }
  return connection;
}

module.exports = { connectWatched };
