/* The handler that .ci/windows runs. Its argument selects what it does. */
#include <fcntl.h>
#include <io.h>
#include <process.h>
#include <stdio.h>
#include <string.h>
#include <windows.h>

int main(int count, char **arguments) {
    const char *mode = arguments[count - 1];
    if (strcmp(mode, "copy") == 0) {
        static char part[65536];
        _setmode(0, _O_BINARY);
        _setmode(1, _O_BINARY);
        for (int length; (length = _read(0, part, sizeof part)) > 0;) _write(1, part, length);
        return 0;
    }
    if (strcmp(mode, "fail") == 0) {
        fputs("out of paper", stderr);
        return 3;
    }
    /* "tree" and "detach" start a child, which inherits their output. */
    if (strcmp(mode, "sleep") != 0) _spawnl(_P_NOWAIT, "handler.exe", "handler", "sleep", NULL);
    if (strcmp(mode, "detach") != 0) Sleep(INFINITE);
    puts("detached");
    return 0;
}
