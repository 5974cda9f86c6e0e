import { get } from 'node:http';
import { createInterface } from 'node:readline';

interface Listener {
  readonly onText: (text: string) => void;
  readonly onEnd: (cause: unknown) => void;
}

/**
 * Opens a stream of server-sent events, and returns a function that closes it. It reconnects only after the event
 * `failure`, because any other reconnect would hide a deaf follower.
 */
export function openStream(url: string, { onText, onEnd }: Listener): () => void {
  let [lastEventId, event, isClosed] = ['', '', false];
  const open = () => {
    const headers = { accept: 'text/event-stream', 'last-event-id': lastEventId };
    return get(url, { agent: false, headers }, (response) => {
      const onLine = (line: string): void => {
        const [, name, value = ''] = /^(\w*): ?(.*)/.exec(line) ?? [];
        if (name === 'event' || name === 'id' || name === 'retry') event = name === 'event' ? value : '';
        if (name === 'id') lastEventId = value;
        if (name === 'data' && event !== 'ping' && event !== 'failure') onText(value);
      };
      const onClose = () =>
        event === 'failure' && !isClosed ? (request = open()) : onEnd(`status ${response.statusCode}`);
      createInterface({ input: response }).on('line', onLine).on('error', onEnd).on('close', onClose);
    }).on('error', onEnd);
  };
  let request = open();
  return () => ((isClosed = true), request.destroy());
}
