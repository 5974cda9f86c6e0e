/** The directory of the two CAs, below the `tls` directory that `init` writes. */
export const ROOTS = 'roots';
