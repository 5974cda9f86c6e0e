package seqsvr;

import java.io.ByteArrayInputStream;
import java.io.DataInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.lang.invoke.MethodType;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;

/** Lists the calls in a compiled method (Java Virtual Machine Specification, chapters 4 and 6). */
final class ClassFile {
  private static final int POP = 0x57;
  private static final int POP2 = 0x58;
  private static final int INVOKEVIRTUAL = 0xb6;
  private static final int INVOKEINTERFACE = 0xb9;

  /** The size in bytes of each instruction, by opcode. It is 0 for the switches and for wide. */
  private static final String SIZES =
      "11111111111111112323322222111111" // 0x00
          + "11111111111111111111112222211111" // 0x20
          + "11111111111111111111111111111111" // 0x40
          + "11111111111111111111111111111111" // 0x60
          + "11113111111111111111111113333333" // 0x80
          + "33333333320011111133333335532311" // 0xa0
          + "3311043355"; // 0xc0

  /** A call of a method. It is dropped if the caller discards its result. */
  record Call(Class<?> owner, String name, MethodType type, boolean isDropped) {
    static Call of(
        ClassLoader loader, String owner, String name, String descriptor, boolean isDropped)
        throws ClassNotFoundException {
      var type = MethodType.fromMethodDescriptorString(descriptor, loader);
      return new Call(Class.forName(owner.replace('/', '.'), false, loader), name, type, isDropped);
    }

    Class<?> result() {
      return type.returnType();
    }
  }

  private final DataInputStream input;

  /** The constant pool. An entry is a text, or the indexes of the entries that it refers to. */
  private final Object[] constants;

  /** Returns the calls that the called method makes, or none if its class has no code for it. */
  static List<Call> callsIn(Call method) throws IOException, ClassNotFoundException {
    String path = "/" + method.owner.getName().replace('.', '/') + ".class";
    try (InputStream stream = method.owner.getResourceAsStream(path)) {
      if (stream == null) throw new IOException("cannot find " + path);
      var file = new ClassFile(stream.readAllBytes());
      byte[] code = file.findCode(method.name + method.type.toMethodDescriptorString());
      return file.callsInCode(ByteBuffer.wrap(code), method.owner.getClassLoader());
    }
  }

  private ClassFile(byte[] bytes) throws IOException {
    input = new DataInputStream(new ByteArrayInputStream(bytes));
    input.skipNBytes(8); // The magic number and the version.
    constants = new Object[readShort()];
    for (int at = 1; at < constants.length; at++) {
      int tag = input.readUnsignedByte();
      switch (tag) {
        case 1 -> constants[at] = input.readUTF();
        case 7, 8, 16, 19, 20 -> constants[at] = new int[] {readShort()};
        case 9, 10, 11, 12, 17, 18 -> constants[at] = new int[] {readShort(), readShort()};
        case 15 -> input.skipNBytes(3);
        case 3, 4 -> input.skipNBytes(4);
        case 5, 6 -> constants[at++] = input.readLong(); // A long or a double takes two entries.
        default -> throw new IOException("unknown kind of constant: " + tag);
      }
    }
  }

  private byte[] findCode(String signature) throws IOException {
    input.skipNBytes(6); // The flags, the class and its superclass.
    input.skipNBytes(2L * readShort()); // The interfaces.
    findCodeInMembers(signature); // The fields come first, in the same layout as the methods.
    return findCodeInMembers(signature);
  }

  private byte[] findCodeInMembers(String signature) throws IOException {
    for (int memberCount = readShort(); memberCount > 0; memberCount--) {
      input.skipNBytes(2); // The flags.
      boolean isWanted = signature.equals(text(readShort()) + text(readShort()));
      for (int attributeCount = readShort(); attributeCount > 0; attributeCount--) {
        if (text(readShort()).equals("Code") && isWanted) {
          input.skipNBytes(8); // The sizes of the attribute, the stack and the locals.
          return input.readNBytes(input.readInt());
        }
        input.skipNBytes(input.readInt());
      }
    }
    return new byte[0];
  }

  private List<Call> callsInCode(ByteBuffer code, ClassLoader loader)
      throws IOException, ClassNotFoundException {
    List<Call> calls = new ArrayList<>();
    for (int at = 0; at < code.limit(); ) {
      int opcode = Byte.toUnsignedInt(code.get(at));
      int next = at + SIZES.charAt(opcode) - '0';
      if (next == at) throw new IOException("instruction of variable size: " + opcode);
      if (opcode >= INVOKEVIRTUAL && opcode <= INVOKEINTERFACE) {
        int[] method = (int[]) constants[code.getChar(at + 1)];
        int[] owner = (int[]) constants[method[0]];
        int[] nameAndType = (int[]) constants[method[1]];
        boolean isDropped = code.get(next) == POP || code.get(next) == POP2;
        calls.add(
            Call.of(loader, text(owner[0]), text(nameAndType[0]), text(nameAndType[1]), isDropped));
      }
      at = next;
    }
    return calls;
  }

  private String text(int index) {
    return (String) constants[index];
  }

  private int readShort() throws IOException {
    return input.readUnsignedShort();
  }
}
