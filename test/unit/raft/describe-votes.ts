/** Spells out the votes of a table row for its test title: `yn-` becomes `[yes, no, no reply]`. */
export function describeVotes(votes: string): string {
  const words = votes.split('').map((vote) => ({ y: 'yes', n: 'no' })[vote] ?? 'no reply');
  return `[${words.join(', ')}]`;
}
