/** Reads one sample from a Prometheus page. `name` includes the labels as printed. Throws if the sample is missing. */
export async function metricOf(url: string, name: string): Promise<number> {
  const page = await (await fetch(url)).text();
  const line = page.split('\n').find((text) => text.startsWith(`${name} `));
  if (line === undefined) throw new Error(`${url} has no ${name}`);
  return Number(line.slice(name.length + 1));
}
