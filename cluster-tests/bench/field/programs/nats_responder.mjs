// Echoes the requests on a NATS subject, and prints a line once it is subscribed.
//
// usage: nats_responder.mjs URL SUBJECT
import { connect } from 'nats';

const [url, subject] = process.argv.slice(2);
const connection = await connect({ servers: url });
connection.subscribe(subject, { callback: (_, message) => message.respond(message.data) });
await connection.flush();
console.log('ready');
