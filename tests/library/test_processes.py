"""The library in whole programs: forks, signals, ends without `close`, and ordinary users."""

import errno
import gzip
import lzma
import signal

import pytest

pytestmark = pytest.mark.cluster


@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_the_workers_of_a_data_loader_use_their_parents_connection(program, method):
    printed = program(f"""
        import multiprocessing, threading

        def work(fs, number):
            fs.write_bytes(f"{{top}}/made-{{number}}", b"made")
            return fs.read_bytes(f"{{top}}/{{number}}") == bytes([number]) * 150_000

        def keep_busy():
            while not done.is_set():
                fs.stat(top)

        if __name__ == "__main__":
            fs, done = wormfs.connect(), threading.Event()
            for number in range(12):
                fs.write_bytes(f"{{top}}/{{number}}", bytes([number]) * 150_000)
            (busy := threading.Thread(target=keep_busy)).start()
            pool = multiprocessing.get_context("{method}").Pool(2)
            print(sum(pool.starmap(work, [(fs, number) for number in range(12)])))
            pool.close(), pool.join(), done.set(), busy.join()
            print(len(fs.listdir(top)))
    """)
    assert printed.split() == ["12", "24"]


def test_a_child_reads_inherited_files_and_cannot_disturb_its_parent(program, other, top):
    printed = program("""
        import sys
        fs = wormfs.connect()
        fs.write_bytes(f"{top}/read", b"0123456789")
        read, written = fs.open(f"{top}/read", "rb", 0), fs.open(f"{top}/written", "wb")
        read.seek(3), written.write(b"once")
        if not os.fork():
            print(read.read(2), fs.listdir(top))
            try:
                written.flush()
            except OSError as error:
                print(error.errno)
            sys.exit()
        os.wait()
        print(read.read(4))
        written.write(b" and more")
    """)
    assert printed.splitlines() == ["b'34' ['read', 'written']", "9", "b'3456'"]
    assert other.read_bytes(f"{top}/written") == b"once and more"


def test_a_killed_program_loses_no_closed_file(program, other, top):
    script = """
        fs = wormfs.connect()
        for number in range(40):
            fs.write_bytes(f"{top}/{number}", bytes([number]) * number * 5000)
        os.kill(os.getpid(), 9)
    """
    program(script, code=-signal.SIGKILL)
    for number in range(40):
        assert other.read_bytes(f"{top}/{number}") == bytes([number]) * number * 5000


def test_an_interrupt_cancels_a_call_and_leaves_the_connection_usable(program):
    printed = program("""
        import signal, trio
        with wormfs.connect() as fs:
            signal.signal(signal.SIGALRM, signal.default_int_handler)
            signal.setitimer(signal.ITIMER_REAL, 0.2)
            try:
                fs._call(trio.sleep_forever)
            except KeyboardInterrupt:
                print(fs.listdir(top))
    """)
    assert printed == "[]\n"


@pytest.mark.parametrize("way", ["network", "unix socket"])
def test_an_ordinary_user_has_the_permissions_of_that_user(served, program, other, top, way):
    other.chmod(top, 0o777)
    other.mkdir(f"{top}/private", 0o700)
    other.write_bytes(f"{top}/private/secret", b"x")
    other.write_bytes(f"{top}/roots", b"x")
    other.chmod(f"{top}/roots", 0o644)
    for folder in (served.folder, served.folder.parent):
        folder.chmod(0o755)
    cluster = served.local(1) if way == "unix socket" else served.addresses
    printed = program(f"""
        wormfs.connect({cluster!r}).close()  # the user cannot read the modules that this imports
        os.setgroups([]), os.setgid(1000), os.setuid(1000), os.umask(0o027)
        os.environ["XDG_CONFIG_HOME"] = "/nonexistent"
        fs = wormfs.connect({cluster!r})
        fs.makedirs(f"{{top}}/own/below")
        fs.write_bytes(f"{{top}}/own/below/f", fs.read_bytes(f"{{top}}/roots"))
        fs.chmod(f"{{top}}/own", 0o600)
        for call in (
            lambda: fs.read_bytes(f"{{top}}/private/secret"),
            lambda: fs.listdir(f"{{top}}/private"),
            lambda: fs.write_bytes(f"{{top}}/roots", b""),
            lambda: fs.chown(f"{{top}}/own", 0, 0),
            lambda: fs.stat(f"{{top}}/own/below/f"),
        ):
            try:
                call()
            except PermissionError as error:
                print(error.errno)
    """)
    assert printed.split() == ["13", "13", "13", "1", "13"]
    made = other.stat(f"{top}/own/below/f")
    assert (made.st_uid, made.st_gid, made.st_mode & 0o777, made.st_size) == (1000, 1000, 0o640, 1)


def test_the_library_loads_neither_fuse_nor_grpc_nor_the_command_line(program):
    printed = program("""
        import sys
        wormfs.connect().listdir(top)
        print([name for name in ("pyfuse3", "fuse_client", "grpc", "wormfs.cli") if name in sys.modules])
    """)
    assert printed == "[]\n"


@pytest.mark.parametrize("mode", ["wb", "ab"])
def test_an_interrupted_flush_does_not_write_its_bytes_twice(program, other, top, mode):
    program(f"""
        import signal, threading
        from wormfs.fs.async_file import AsyncFile

        async def interrupted(file, data, write=AsyncFile.write):
            AsyncFile.write = write
            count = await write(file, data)
            signal.pthread_kill(threading.main_thread().ident, signal.SIGALRM)
            return count

        signal.signal(signal.SIGALRM, signal.default_int_handler)
        AsyncFile.write = interrupted
        with wormfs.connect() as fs, fs.open(f"{{top}}/log", "{mode}") as file:
            file.write(b"once")
            try:
                file.flush()
            except KeyboardInterrupt:
                file.write(b", interrupted")
    """)
    assert other.read_bytes(f"{top}/log") == b"once, interrupted"


def test_unpickled_copies_share_one_connection(program, other, top):
    printed = program("""
        import pickle, threading
        with wormfs.connect() as fs:
            sent = pickle.dumps(fs)
        left_open = pickle.loads(sent).open(f"{top}/left", "wb")
        for _ in range(5):  # as the tasks of a process pool
            pickle.loads(sent).stat(top)
        with pickle.loads(sent) as copy:
            own = copy.open(f"{top}/own", "wb")
        left_open.write(b"flushed at exit")
        print(own.closed, sum(each.name == "wormfs" for each in threading.enumerate()))
    """)
    assert printed == "True 1\n"
    assert other.read_bytes(f"{top}/left") == b"flushed at exit"


def test_files_that_fsspec_has_wrapped_are_complete_after_an_exit_without_close(program, other, top):
    program("""
        import fsspec, io
        fs = fsspec.filesystem("wormfs")
        files = [
            fs.open(f"{top}/text", "w"),
            fsspec.open(f"wormfs://{top}/url", "w").open(),
            fs.open(f"{top}/gzip", "w", compression="gzip"),
            fsspec.open(f"wormfs://{top}/xz", "w", compression="xz").open(),
            io.TextIOWrapper(fs.client.open(f"{top}/own", "wb")),
        ]
        for file in files:
            file.write("line")
    """)
    decoders = {"text": bytes, "url": bytes, "gzip": gzip.decompress, "xz": lzma.decompress, "own": bytes}
    assert [decode(other.read_bytes(f"{top}/{name}")) for name, decode in decoders.items()] == [b"line"] * 5


def test_a_program_that_holds_the_gil_past_its_lease_keeps_what_it_has_flushed(program, other, top):
    program("""
        import ctypes, logging, sys
        logging.disable(logging.WARNING)  # about the lost connection
        if sys.argv[1:]:
            with wormfs.connect() as fs:
                for name in fs.listdir(top):
                    with fs.open(f"{top}/{name}", "a") as file:  # waits until the lease has expired
                        file.write("other ")
            sys.exit()
        fs = wormfs.connect()
        with fs, fs.open(f"{top}/text", "a") as text, fs.open(f"{top}/raw", "ab", 0) as raw:
            text.write("first "), text.flush(), raw.write(b"first "), raw.flush()
            assert ctypes.PyDLL(None).system(f"'{sys.executable}' '{__file__}' other".encode()) == 0
            text.write("last"), raw.write(b"last")
    """)
    assert [other.read_bytes(f"{top}/{name}") for name in ("text", "raw")] == [b"first other last"] * 2


def test_a_pickled_file_reads_on_in_the_same_file_or_fails_at_its_first_read(program):
    printed = program("""
        import pickle
        fs = wormfs.connect()
        fs.write_bytes(f"{top}/f", "é123456789".encode())
        for mode in (("rb",), ("rb", 0), ("r",)):
            with fs.open(f"{top}/f", *mode) as file:
                file.read(3)
                sent = pickle.dumps(file)
            print(pickle.loads(sent).read(2))
        with fs.open(f"{top}/f") as file, fs.replacing(f"{top}/f") as written:
            file.read(3)
            sent = pickle.dumps(file), pickle.dumps(file.buffer)
            try:
                pickle.dumps(written)
            except TypeError as error:
                print("writing" in str(error))
        for stale in map(pickle.loads, sent):  # an error here would end a worker of a pool, and lose its task
            try:
                stale.read()
            except OSError as error:
                print(error.errno)
    """)
    assert printed.split() == ["b'23'", "b'23'", "34", "True", *[str(errno.ESTALE)] * 2]


def test_a_child_is_told_at_once_that_it_cannot_write_the_parents_file(program, other, top):
    printed = program("""
        fs = wormfs.connect()
        with fs.open(f"{top}/bytes", "wb") as binary, fs.open(f"{top}/text", "w") as text:
            if not os.fork():
                for file, data in ((binary, b"child"), (text, "child")):
                    try:
                        file.write(data)
                    except OSError as error:
                        print(error.errno, flush=True)
                os._exit(0)
            os.wait()
            text.write("parent")
    """)
    assert printed.splitlines() == [str(errno.EBADF)] * 2
    assert other.read_bytes(f"{top}/text") == b"parent"


def test_iterators_go_on_in_a_child_and_a_replacement_stays_the_parents(program, other, top):
    printed = program("""
        import signal, sys
        from wormfs.fs import namespace
        namespace.LISTING_PAGE_DEFAULT = 2
        fs = wormfs.connect()
        changes = fs.watch(top)
        for name in "abc":
            fs.mkdir(f"{top}/{name}")
        fs.sync()
        entries = fs.scandir(top)
        try:
            with fs.replacing(f"{top}/new") as file:
                if os.fork():
                    os.wait()
                    file.write(b"parent")
                else:
                    signal.alarm(40)
                    print([each.name for each in entries], next(changes).path.removeprefix(top))
        except OSError as error:
            print(error.errno)
    """)
    assert printed.splitlines() == ["['a', 'b', 'c'] /a", str(errno.EBADF)]
    assert other.read_bytes(f"{top}/new") == b"parent"


@pytest.mark.parametrize("loop", ["asyncio", pytest.param("trio", marks=pytest.mark.unsampled)])
def test_async_objects_say_at_once_that_they_are_the_parents(program, loop):
    printed = program(f"""
        import signal, {loop}

        async def main():
            async with wormfs.connect_async() as fs, await fs.open(f"{{top}}/f", "w+b") as file:
                calls = fs.sync, file.read, fs.scandir(top).__anext__, (await fs.watch(top)).__anext__
                if not os.fork():
                    signal.alarm(40)
                    for call in calls:
                        try:
                            call().send(None)
                        except OSError as error:
                            print(error.errno, "parent process" in str(error), flush=True)
                    os._exit(0)
                os.wait()
                await file.write(b"x")

        {loop}.run(main{"()" * (loop == "asyncio")})
    """)
    assert printed.splitlines() == [f"{errno.EBADF} True"] * 4


_WRITING_AT_EXIT = """
import atexit, fsspec, functools, multiprocessing.util

connected = functools.cache(lambda: {connect})

def write():
    with connected().open(f"{{top}}/closed", "wb") as file:
        file.write(b"closed")
    if not files:
        files["open"] = connected().open(f"{{top}}/open", "wb")
    files["open"].write(b"left open")

files = {{}}
"""


@pytest.mark.parametrize("connect", ["wormfs.connect()", "fsspec.filesystem('wormfs')"])
@pytest.mark.parametrize(
    "steps",
    [
        "atexit.register(write)",
        "atexit.register(write), files.update(open=connected().open(f'{top}/open', 'wb'))",
        pytest.param("connected().exists(top), atexit.register(write)", marks=pytest.mark.unsampled),
    ],
    ids=["the handler connects", "the handler is older", "the connection is older"],
)
def test_what_an_exit_handler_writes_is_stored(program, other, top, connect, steps):
    program(_WRITING_AT_EXIT.format(connect=connect) + steps)
    assert [other.read_bytes(f"{top}/{name}") for name in ("closed", "open")] == [b"closed", b"left open"]


@pytest.mark.parametrize("method", ["fork", pytest.param("spawn", marks=pytest.mark.unsampled)])
def test_a_child_process_stores_the_files_that_it_leaves_open(program, other, top, method):
    program(f"""
        import atexit, multiprocessing

        def work():
            global file
            file = wormfs.connect().open(f"{{top}}/f", "wb")
            atexit.register(file.write, b"data") if "{method}" == "spawn" else file.write(b"data")

        if __name__ == "__main__":
            multiprocessing.get_context("{method}").Process(target=work).start()
    """)
    assert other.read_bytes(f"{top}/f") == b"data"


def test_an_exit_handler_uploads_a_tree(program, other, top, tmp_path):
    (tree := tmp_path / "tree").mkdir()
    for number in range(20):
        (tree / str(number)).write_text("x" * number)
    program(f"""
        import atexit, threading
        atexit.register(lambda: wormfs.connect().upload({str(tree)!r}, f"{{top}}/tree"))
    """)
    assert [other.read_bytes(f"{top}/tree/{each}") for each in range(20)] == [b"x" * n for n in range(20)]


def test_an_exit_handler_writes_through_asyncio(program, other, top):
    program("""
        import asyncio, atexit, concurrent.futures.thread

        async def write():
            async with wormfs.connect_async() as fs:
                await fs.write_bytes(f"{top}/f", b"data")

        atexit.register(lambda: asyncio.run(write()))
    """)
    assert other.read_bytes(f"{top}/f") == b"data"


def test_a_connection_after_the_exit_handlers_is_refused(program):
    printed = program("""
        class Late:
            def __del__(self, connect=wormfs.connect, write=os.write):
                try:
                    connect()
                except ValueError as error:
                    write(1, str(error).encode())

        late = Late()
    """)
    assert "Python is shutting down" in printed
