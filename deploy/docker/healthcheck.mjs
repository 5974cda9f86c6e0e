// Exits with 0 if the node in this container answers /livez on its admin port, and with 1 otherwise.
// Like a kubelet, it does not verify the certificate, because it only probes a process in its own container.
import * as http from 'node:http';
import * as https from 'node:https';

const port = process.env['SEQSVR_ADMIN_PORT'] ?? '7072';
const path = process.argv[2] ?? '/livez';
const ANSWER_LIMIT_MS = 2_000;

try {
  // A TLS port closes plaintext connections.
  const { statusCode, text } = await ask(http).catch((error) =>
    error.code === 'ECONNRESET' ? ask(https) : Promise.reject(error),
  );
  console.log(text.trim());
  process.exitCode = statusCode === 200 ? 0 : 1;
} catch (error) {
  console.error(`127.0.0.1:${port}${path}: ${error.message}`);
  process.exitCode = 1;
}

function ask({ get }) {
  return new Promise((resolve, reject) => {
    const options = {
      host: '127.0.0.1',
      port,
      path,
      agent: false,
      rejectUnauthorized: false,
      signal: AbortSignal.timeout(ANSWER_LIMIT_MS),
    };
    get(options, (response) => {
      let text = '';
      response.setEncoding('utf8').on('data', (chunk) => (text += chunk));
      response.once('end', () => resolve({ statusCode: response.statusCode, text }));
      response.once('error', reject);
    }).once('error', reject);
  });
}
