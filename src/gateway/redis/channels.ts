import { invalid, refusalOf, SeqError, show } from '../../base/errors.ts';
import type { Target } from '../../client/routing/table.ts';
import { higherOf } from '../../client/reading/stable-tracker.ts';
import { parseUid } from '../../model/ids.ts';
import { costOf, type Outcome } from '../../model/operation.ts';
import type { StartObstacle } from '../../rpc/server/service.ts';
import type { Backend, GatewayCall } from '../backend.ts';
import { requireBackend } from '../port.ts';
import { keyOf } from './arguments.ts';
import { CHANNELS_PER_PART } from './parser.ts';
import { bulk, bulkBytes, errorText, integer, type Reply } from './reply.ts';
import type { Words } from './words.ts';

const CHANNEL = /^(stable|early)(\+recent)?:(key|uid):/;
/** StackExchange.Redis subscribes to this channel when it connects. */
const SILENT_CHANNEL = '__Booksleeve_MasterChanged';
/** After this many messages, a connection lets the others have their turn. */
const MESSAGES_PER_TURN_MAX = 256;
/** The memory that an unsent error takes beyond the name of its channel. */
const ERROR_BYTES = 256;

/** What the channels of a connection need from it. */
export interface ChannelHost {
  /** Called when a message is waiting. */
  onReady(): void;
  /** Called when channels begin or, with a negative count, end. */
  onChannels(count: number): void;
  onFailure(code: string): void;
}

/** What they need from its session. */
interface ChannelCaller {
  readonly host: StartObstacle & { readonly backend: Backend | undefined };
  readonly call: GatewayCall;
  readonly version: 2 | 3;
  readonly nil: Reply;
  authorize(type: 'stable'): void;
}

/**
 * The subscriptions of one connection. A message is the state of a counter, so only the newest state and the newest
 * error of each channel wait to be sent. Names have one character for each byte.
 */
export class Channels {
  /** From the first SUBSCRIBE until an UNSUBSCRIBE reports that no channel is left. */
  isSubscribed = false;
  /** Whether a channel was confirmed before the node had started. It stays silent, so the client must connect anew. */
  isStranded = false;
  /** Whether an UNSUBSCRIBE without names has left channels for its next part. */
  isEndingAll = false;
  /** The memory of the channels that have ended with an error which is not sent yet. */
  failedBytes = 0;
  readonly #caller: ChannelCaller;
  readonly #host: ChannelHost;
  /** The function that ends each channel. */
  #stops = new Map<string, () => void>();
  /** These count as subscribed until their error is sent, because a client without channels reads no messages. */
  readonly #failed = new Set<string>();
  readonly #unsent = new Map<string, readonly string[]>();

  constructor(caller: ChannelCaller, host: ChannelHost) {
    this.#caller = caller;
    this.#host = host;
  }

  get hasMessages(): boolean {
    return this.#unsent.size > 0;
  }

  get count(): number {
    return this.#stops.size + this.#failed.size;
  }

  /**
   * Throws only for a wrong name or missing rights. Any other error is a message, because clients that subscribe again
   * by themselves would not pass the error of the command on.
   */
  subscribe(words: Words): Reply {
    const names = namesOf(words);
    const wanted = names.filter((name) => name !== SILENT_CHANNEL);
    const wrong = wanted.find((name) => !CHANNEL.test(name));
    if (wrong !== undefined)
      throw invalid(
        'a channel must be stable:key:NAME, stable:uid:N, early:key:NAME or early:uid:N, ' +
          `with +recent before the first colon if wanted, got ${show(wrong)}`,
      );
    if (wanted.length > 0) this.#caller.authorize('stable');
    const confirm = (name: string): Reply => {
      this.#end(name);
      const confirmation = this.#push('subscribe', bulkBytes(name), integer(this.count + 1));
      if (name !== SILENT_CHANNEL) this.#begin(name);
      return confirmation;
    };
    return names.map(confirm).join('');
  }

  /** Without a name, it ends one part of the channels, and the connection repeats it until none is left. */
  unsubscribe(words: Words): Reply {
    const names = words.count > 1 ? namesOf(words) : this.#firstNames();
    const replies = names.map((name) => {
      this.#end(name);
      return this.#push('unsubscribe', bulkBytes(name), integer(this.count));
    });
    this.isEndingAll = words.count === 1 && this.count > 0;
    if (this.count === 0) this.close();
    return replies.join('') || this.#push('unsubscribe', this.#caller.nil, integer(0));
  }

  /** A connection has no patterns, so this only confirms how many channels it has. */
  unsubscribePatterns(): Reply {
    return this.#push('punsubscribe', this.#caller.nil, integer(this.count));
  }

  /** Removes and returns the oldest messages. */
  takeMessages(): Reply {
    let [messages, count] = ['', 0];
    for (const [name, texts] of this.#unsent) {
      if (++count > MESSAGES_PER_TURN_MAX) break;
      this.#dropUnsent(name);
      for (const text of texts) messages += this.#push('message', bulkBytes(name), bulk(text));
    }
    return messages;
  }

  close(): void {
    if (this.#stops.size > 0) {
      this.#caller.host.backend?.watches.stopAll(this.#stops.values());
      this.#host.onChannels(-this.#stops.size);
      this.#stops = new Map();
    }
    this.#unsent.clear();
    this.#failed.clear();
    this.failedBytes = 0;
    this.isSubscribed = false;
  }

  #firstNames(): string[] {
    const names: string[] = [];
    for (const kind of [this.#stops.keys(), this.#failed])
      for (const name of kind) if (names.push(name) === CHANNELS_PER_PART) return names;
    return names;
  }

  #begin(name: string): void {
    const { host, call } = this.#caller;
    this.isSubscribed = true;
    this.isStranded ||= host.backend === undefined;
    try {
      const backend = requireBackend(host.backend, host);
      backend.charge(call.holder.name, costOf({ type: 'stable' }));
      this.#listen(name, backend);
    } catch (error) {
      this.#fail(name, refusalOf(error));
    }
  }

  #listen(name: string, { watches }: Backend): void {
    const [prefix = '', form, withRecent, kind] = CHANNEL.exec(name) ?? [];
    const text = name.slice(prefix.length);
    const target: Target = kind === 'uid' ? parseUid(text) : keyOf(Buffer.from(text, 'latin1'));
    let [upTo, lastToken] = [0n, 0n];
    /** Whether the subscriber has yet to hear the state: at first, and after an outage. */
    let isDue = true;
    let hasFailed = false;
    /** close() replaces them before all their listeners have ended. */
    const stops = this.#stops;
    let outage: SeqError | undefined;
    const onState = (state: Outcome<'stable'>): void => {
      if (stops !== this.#stops) return;
      hasFailed = state instanceof SeqError;
      if (state instanceof SeqError) return this.#fail(name, state);
      if (outage !== undefined && watches.isLive(target)) [outage, isDue] = [undefined, true];
      const { stable, latest, recent, token = lastToken } = state;
      const hasRisen = stable !== undefined && stable > upTo;
      upTo = higherOf(upTo, stable ?? 0n);
      // The token changes with each settle. Equal numbers say nothing: 101 may have been committed after 102.
      const hasEarlyRecord = token !== lastToken && latest > upTo;
      lastToken = token;
      const isNews = isDue || hasRisen;
      if (!(form === 'early' ? isNews || hasEarlyRecord : isNews && stable !== undefined)) return;
      isDue = false;
      const ranges = withRecent && recent.flatMap(({ first, last, leftMs }) => [first, last, leftMs]);
      if (ranges) this.#tell(name, [upTo, latest, ...ranges].join(' '));
      else this.#tell(name, form === 'early' ? `${upTo} ${higherOf(upTo, latest)}` : `${upTo}`);
      // Time alone has raised the number. As the last message, it would say that the owner is back.
      if (outage !== undefined) this.#tellError(name, outage);
    };
    const onOutage = (error: SeqError): void => {
      outage = error;
      if (stops === this.#stops) this.#tellError(name, error);
    };
    const stop = watches.listen(target, { holder: this.#caller.call.holder, after: 0n, onState, onOutage });
    if (hasFailed) return;
    this.#stops.set(name, stop);
    this.#host.onChannels(1);
  }

  #fail(name: string, error: SeqError): void {
    this.#stop(name);
    this.#failed.add(name);
    this.failedBytes += name.length + ERROR_BYTES;
    this.#tellError(name, error);
  }

  #end(name: string): void {
    this.#stop(name);
    this.#dropUnsent(name);
  }

  #dropUnsent(name: string): void {
    this.#unsent.delete(name);
    if (this.#failed.delete(name)) this.failedBytes -= name.length + ERROR_BYTES;
  }

  #stop(name: string): void {
    this.#stops.get(name)?.();
    if (this.#stops.delete(name)) this.#host.onChannels(-1);
  }

  #tellError(name: string, error: SeqError): void {
    this.#host.onFailure(error.code);
    this.#tell(name, `error ${error.code} ${errorText(error)}`);
  }

  #tell(name: string, text: string): void {
    const kept = this.#unsent.get(name)?.find((other) => isError(other) !== isError(text));
    this.#unsent.set(name, kept === undefined ? [text] : [kept, text]);
    this.#host.onReady();
  }

  #push(kind: string, name: Reply, value: Reply): Reply {
    return `${this.#caller.version === 2 ? '*' : '>'}3\r\n$${kind.length}\r\n${kind}\r\n${name}${value}`;
  }
}

function isError(text: string): boolean {
  return text.startsWith('error ');
}

function namesOf(words: Words): string[] {
  return Array.from({ length: words.count - 1 }, (_, at) => words.text(at + 1));
}
