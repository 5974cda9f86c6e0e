"""Makes Linux drop every packet for the sockets that the arguments name by descriptor."""

import ctypes
import socket
import struct
import sys

SO_ATTACH_FILTER = 26
BPF_RETURN = 0x06

# The filter has one instruction, which accepts 0 bytes of a packet.
program = ctypes.create_string_buffer(struct.pack("HBBI", BPF_RETURN, 0, 0, 0))
option = struct.pack("HP", 1, ctypes.addressof(program))
for descriptor in map(int, sys.argv[1:]):
    with socket.socket(fileno=descriptor) as connection:
        connection.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, option)
