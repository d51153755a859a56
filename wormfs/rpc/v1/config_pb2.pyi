from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ListConfigRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ChangeConfigRequest(_message.Message):
    __slots__ = ("set", "remove")
    SET_FIELD_NUMBER: _ClassVar[int]
    REMOVE_FIELD_NUMBER: _ClassVar[int]
    set: _containers.RepeatedCompositeFieldContainer[ConfigValue]
    remove: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, set: _Optional[_Iterable[_Union[ConfigValue, _Mapping]]] = ..., remove: _Optional[_Iterable[str]] = ...) -> None: ...

class ConfigValue(_message.Message):
    __slots__ = ("name", "value")
    NAME_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    name: str
    value: str
    def __init__(self, name: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...

class ConfigReply(_message.Message):
    __slots__ = ("settings", "unconfirmed", "problems")
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    UNCONFIRMED_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    settings: _containers.RepeatedCompositeFieldContainer[ConfigSetting]
    unconfirmed: _containers.RepeatedScalarFieldContainer[str]
    problems: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, settings: _Optional[_Iterable[_Union[ConfigSetting, _Mapping]]] = ..., unconfirmed: _Optional[_Iterable[str]] = ..., problems: _Optional[_Iterable[str]] = ...) -> None: ...

class ConfigSetting(_message.Message):
    __slots__ = ("name", "value", "is_set", "overrides")
    NAME_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    IS_SET_FIELD_NUMBER: _ClassVar[int]
    OVERRIDES_FIELD_NUMBER: _ClassVar[int]
    name: str
    value: str
    is_set: bool
    overrides: _containers.RepeatedCompositeFieldContainer[ConfigOverride]
    def __init__(self, name: _Optional[str] = ..., value: _Optional[str] = ..., is_set: _Optional[bool] = ..., overrides: _Optional[_Iterable[_Union[ConfigOverride, _Mapping]]] = ...) -> None: ...

class ConfigOverride(_message.Message):
    __slots__ = ("node", "name", "value", "source")
    NODE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    node: str
    name: str
    value: str
    source: str
    def __init__(self, node: _Optional[str] = ..., name: _Optional[str] = ..., value: _Optional[str] = ..., source: _Optional[str] = ...) -> None: ...

class ConfigReport(_message.Message):
    __slots__ = ("version", "overrides", "problems")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    OVERRIDES_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    version: str
    overrides: _containers.RepeatedCompositeFieldContainer[ConfigOverride]
    problems: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, version: _Optional[str] = ..., overrides: _Optional[_Iterable[_Union[ConfigOverride, _Mapping]]] = ..., problems: _Optional[_Iterable[str]] = ...) -> None: ...

class ConfigCopy(_message.Message):
    __slots__ = ("cluster_id", "version", "values", "unreadable")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    VALUES_FIELD_NUMBER: _ClassVar[int]
    UNREADABLE_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    version: str
    values: _containers.RepeatedCompositeFieldContainer[ConfigValue]
    unreadable: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, cluster_id: _Optional[str] = ..., version: _Optional[str] = ..., values: _Optional[_Iterable[_Union[ConfigValue, _Mapping]]] = ..., unreadable: _Optional[_Iterable[str]] = ...) -> None: ...

class GetOidcLabelRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class OidcLabel(_message.Message):
    __slots__ = ("label",)
    LABEL_FIELD_NUMBER: _ClassVar[int]
    label: str
    def __init__(self, label: _Optional[str] = ...) -> None: ...
