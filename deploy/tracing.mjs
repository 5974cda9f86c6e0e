// Enables tracing in a node or in any program that uses the client. Install the SDK beside this file, and preload it:
//   npm install @opentelemetry/sdk-trace-node@2
//   NODE_OPTIONS='--import /etc/seqsvr/tracing.mjs' seqsvr start --config /etc/seqsvr/alloc.yaml
// It prints spans. To send them to a collector, replace ConsoleSpanExporter with an exporter such as OTLPTraceExporter.
import {
  BatchSpanProcessor,
  ConsoleSpanExporter,
  NodeTracerProvider,
  ParentBasedSampler,
  TraceIdRatioBasedSampler,
} from '@opentelemetry/sdk-trace-node';

const provider = new NodeTracerProvider({
  // Record every span of a sampled trace, and one in ten of the traces that a node starts itself, such as raises.
  sampler: new ParentBasedSampler({ root: new TraceIdRatioBasedSampler(0.1) }),
  spanProcessors: [new BatchSpanProcessor(new ConsoleSpanExporter())],
});
// This also sets the context manager, which spans need to find their parents.
provider.register();
process.once('beforeExit', () => void provider.shutdown());
