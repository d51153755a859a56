"""Print wormfs/rpc/v1/comments.py from a descriptor set of proto/ on standard input.

Generated stubs lose the comments of messages and fields. The OpenAPI document of the REST API needs them.
"""

import sys

from google.protobuf.descriptor_pb2 import DescriptorProto, FileDescriptorProto, FileDescriptorSet

_INTERNAL = ("chunk", "etcd", "event", "filesystem", "metadata", "people", "replication")
"""Files whose messages the REST API never shows."""


def main() -> None:
    """Print the module."""
    print('"""Comments of messages and fields. Made from proto/ by `make proto`: do not edit."""\n')
    print("COMMENTS = {")
    for file in FileDescriptorSet.FromString(sys.stdin.buffer.read()).file:
        if file.name.rpartition("/")[2].removesuffix(".proto") in _INTERNAL:
            continue
        for place in file.source_code_info.location:
            text = " ".join((place.leading_comments or place.trailing_comments).split())
            match list(place.path):
                case [FileDescriptorProto.MESSAGE_TYPE_FIELD_NUMBER, message] if text:
                    print(f"    {file.message_type[message].name!r}: {text!r},")
                case [
                    FileDescriptorProto.MESSAGE_TYPE_FIELD_NUMBER,
                    message,
                    DescriptorProto.FIELD_FIELD_NUMBER,
                    field,
                ] if text:
                    owner = file.message_type[message]
                    text = " ".join(place.trailing_comments.split()) or text
                    print(f"    '{owner.name}.{owner.field[field].name}': {text!r},")
    print("}")


if __name__ == "__main__":
    main()
