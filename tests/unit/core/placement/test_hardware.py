"""Which nodes share a machine, and which disks a drive."""

from wormfs.core.placement.hardware import DiskHardware, NodeHardware, connected, find_shared

HOST, OTHER = NodeHardware("x", frozenset({11})), NodeHardware("y", frozenset({22}))


def volume(name, *drives):
    return DiskHardware(frozenset(drives), frozenset(drives), frozenset({name}))


def folder(name, file_system="sda1"):
    return DiskHardware(frozenset({"sda"}), frozenset({name}), frozenset({file_system}))


def found(nodes, *disks, machines=None, drives=None):
    """`disks`: for each node, by number."""
    machines = machines or dict.fromkeys(range(1, len(nodes) + 1), 0)
    drives = drives or {disk: 0 for own in disks for disk in own}
    return find_shared(machines, drives, dict(enumerate(nodes, 1)), dict(enumerate(disks, 1)))


def groups(numbers):
    return [each for each in connected({key: {value} - {0} for key, value in numbers.items()}) if each[1:]]


def test_volumes_that_overlap_are_one_drive_and_equal_names_on_other_machines_are_not():
    first = {
        1: volume("a", "sda", "sdb"),
        2: volume("b", "sdc"),
        3: volume("c", "sdb", "sdc"),
        4: volume("d", "sdd"),
    }
    result = found([HOST, OTHER], first, {5: volume("a", "sda")})
    assert (groups(result.drives), groups(result.machines), result.counting.is_trial) == (
        [[1, 2, 3]],
        [],
        False,
    )


def test_folders_and_nodes_stand_for_disks_and_servers_only_in_a_trial():
    disks = {1: folder("a"), 2: folder("b")}, {3: folder("c")}
    trial = found([HOST, HOST], *disks)
    assert (groups(trial.drives), groups(trial.machines), trial.has_stand_ins) == ([], [], True)
    second_machine = found([HOST, HOST, OTHER], *disks, {4: folder("a")})
    assert (groups(second_machine.drives), groups(second_machine.machines)) == ([[1, 2, 3]], [[1, 2]])
    second_drive = found([HOST, HOST], disks[0], {3: folder("c"), 4: volume("sdb1", "sdb")})
    assert (groups(second_drive.drives), groups(second_drive.machines)) == ([[1, 2, 3]], [[1, 2]])
    partitions = found([HOST], {1: folder("a", "sda1"), 2: folder("b", "sda2")})
    assert (groups(partitions.drives), partitions.has_stand_ins) == ([[1, 2]], False)


def test_plain_folders_in_an_image_stand_for_disks_if_there_are_no_others():
    inner = {number: folder("image")._replace(folder=str(number), folder_in="loop0") for number in (1, 2)}
    assert groups(found([HOST], inner).drives) == []
    assert groups(found([HOST], {**inner, 3: folder("another image")}).drives) == [[1, 2]]


def test_one_disk_on_one_drive_stands_for_nothing():
    assert not found([HOST], {1: folder("a")}).has_stand_ins


def test_containers_are_one_server_also_while_the_clock_is_being_set():
    containers = [NodeHardware("a", frozenset({11, 12})), NodeHardware("b", frozenset({12})), HOST]
    result = found(containers, {1: volume("a", "sda")}, {2: volume("b", "sda")}, {3: volume("c", "sdb")})
    assert (groups(result.machines), groups(result.drives)) == ([[1, 2, 3]], [[1, 2]])


def test_system_containers_that_see_the_boot_id_of_their_host_stand_for_no_servers():
    first, second = HOST._replace(container=5), HOST._replace(container=6)
    assert groups(found([first, second], {1: folder("a")}, {2: folder("b")}).machines) == [[1, 2]]
    assert groups(found([first, first], {1: folder("a")}, {2: folder("b")}).machines) == []


def test_simulated_machines_are_servers_with_disks_of_their_own():
    nodes = [HOST._replace(is_simulated=True, container=number) for number in (5, 6)]
    result = found(nodes, {1: folder("a"), 2: folder("b")}, {3: folder("a")})
    assert (groups(result.machines), groups(result.drives), result.has_stand_ins) == ([], [], True)


def test_a_real_cluster_is_no_trial_while_its_other_machines_are_away():
    before = {"machines": {1: 1, 2: 1, 3: 0}, "drives": {1: 1, 2: 1, 3: 0}}
    result = found([HOST, HOST], {1: folder("a")}, {2: folder("b")}, **before)
    assert (result.machines, result.drives) == tuple(before.values())


def test_what_has_moved_is_separated_and_what_is_offline_stays():
    before = {"machines": {1: 1, 2: 1, 3: 1}, "drives": dict.fromkeys((1, 2, 3, 4), 7)}
    own = {1: volume("a", "sdq"), 2: volume("b", "sdq")}
    result = found([HOST, OTHER], own, {3: volume("c", "sdq")}, **before)
    assert (groups(result.machines), groups(result.drives)) == ([[1, 3]], [[1, 2, 4]])
