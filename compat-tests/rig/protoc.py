"""Compiles Protobuf text with Google's protoc."""
import importlib.resources
import tempfile
from pathlib import Path
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from grpc_tools import protoc

MAIN = "main.proto"


class ProtoFile:
    def __init__(self, text: str, imports: dict[str, str] | None = None) -> None:
        with tempfile.TemporaryDirectory() as directory:
            for name, content in {MAIN: text, **(imports or {})}.items():
                Path(directory, name).parent.mkdir(exist_ok=True)
                Path(directory, name).write_text(content)
            output, well_known = Path(directory, "descriptors"), importlib.resources.files("grpc_tools") / "_proto"
            assert protoc.main(["protoc", f"-I{directory}", f"-I{well_known}", "--include_imports", f"-o{output}", MAIN]) == 0, text
            # A serialized FileDescriptorSet.
            self.descriptors = output.read_bytes()
        pool = descriptor_pool.DescriptorPool()
        for file in descriptor_pb2.FileDescriptorSet.FromString(self.descriptors).file:
            pool.Add(file)
        self.descriptor = pool.FindFileByName(MAIN)

    def message_class(self, index_path: list[int]) -> Any:
        message = list(self.descriptor.message_types_by_name.values())[index_path[0]]
        for index in index_path[1:]:
            message = message.nested_types[index]
        return message_factory.GetMessageClass(message)
