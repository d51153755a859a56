"""Commands change a configuration, and leave the admin's comments and layout alone."""

import pytest
import yaml

from wormfs.core.errors import ConfigError
from wormfs.settings.editing import with_settings, with_values

TEXT = """\
# mine
name: a   # the name
metadata:
  engine: etcd
  endpoints:
    - 10.0.0.1:2379
    - 10.0.0.2:2379
# about the port
listen: 10.0.0.1:7400
"""


def test_a_section_is_replaced_and_the_comments_around_it_stay():
    changed = with_settings(TEXT, {"metadata": {"automatic": True}, "name": "b", "zone": "no"})
    assert changed == (
        "# mine\nname: b   # the name\nmetadata: {automatic: true}\n# about the port\n"
        "listen: 10.0.0.1:7400\nzone: 'no'\n"
    )


def test_an_equal_value_changes_no_byte():
    assert with_settings(TEXT, yaml.safe_load(TEXT)) == TEXT


@pytest.mark.parametrize("text", ["", "# only a comment", "{name: a}", "name: a", "name: a\r\n", "disks:\n"])
@pytest.mark.parametrize("value", [["/a b", "/c,d", "/ü#", "/x\ny"], "[::1]:7400", {"k": 1}])
def test_any_value_reads_back(text, value):
    before = yaml.safe_load(text) or {}
    assert yaml.safe_load(with_settings(text, {"disks": value})) == before | {"disks": value}


def test_values_change_in_blocks_and_in_brackets():
    text = TEXT + "join: [10.0.0.1:7400, x]\n"
    changed = with_values(
        text, ("endpoints", "listen", "join"), lambda value: value.replace("10.0.0.1:", "[fd00::1]:")
    )
    assert yaml.safe_load(changed) == yaml.safe_load(
        text.replace("10.0.0.1:2379", "'[fd00::1]:2379'").replace("10.0.0.1:7400", "'[fd00::1]:7400'")
    )
    assert "# about the port" in changed


@pytest.mark.parametrize("text", ["- a", "a: [", "text"])
def test_a_file_without_settings_is_refused(text):
    with pytest.raises(ConfigError):
        with_settings(text, {"name": "a"})
