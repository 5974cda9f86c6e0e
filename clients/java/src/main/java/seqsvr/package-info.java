/**
 * Allocates sequence numbers, writes records and syncs them to devices through seqsvr's Redis port.
 * Begin with {@link seqsvr.SeqClient}.
 */
package seqsvr;
