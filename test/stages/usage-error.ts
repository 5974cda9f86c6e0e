/** The command line is invalid, or asks for something that the record does not allow. */
export class UsageError extends Error {}
