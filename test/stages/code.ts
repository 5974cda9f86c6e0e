import { transformSync } from 'esbuild';

export const MODULE = /(?<!\.d)\.(?:ts|[cm]?js)$/;
/** These comments instruct a bundler. */
const ANNOTATION = /[@#]__[A-Z_]+__/;

/** Returns a TypeScript or JavaScript module without its comments, types and layout, and any other file unchanged. */
export function codeOf(file: string, text: string): string {
  if (!MODULE.test(file) || ANNOTATION.test(text)) return text;
  try {
    return transformSync(text, {
      loader: file.endsWith('.ts') ? 'ts' : 'js',
      minifyWhitespace: true,
      legalComments: 'none',
      // As in the build, an import stays even if nothing uses it.
      tsconfigRaw: { compilerOptions: { verbatimModuleSyntax: true } },
    }).code;
  } catch (error) {
    const isSyntaxError = error instanceof Error && 'errors' in error;
    if (isSyntaxError) return text;
    throw error;
  }
}
