/* Stands for a later server that keeps every documented promise. It loads the module that the
 * variable REAL_MODULE names, reports the version in SERVER_VERSION (0x080200 is 8.2.0), and hands
 * each command a copy of its list of arguments. An edit of that list therefore reaches no replica. */
#include "../module.h"
#include <dlfcn.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

typedef int Lookup(const char *name, void *function);

enum { MAX_COMMANDS = 32 };

static Lookup *real_lookup;
static char *names[MAX_COMMANDS];
static Handler *handlers[MAX_COMMANDS];
static int count;

static int run_on_copy(void *ctx, void **argv, int argc) {
    const char *name = RedisModule_StringPtrLen(argv[0], NULL);
    int at = 0;
    while (strcasecmp(names[at], name) != 0) at++;
    void **copy = memcpy(calloc(argc, sizeof *argv), argv, argc * sizeof *argv);
    int result = handlers[at](ctx, copy, argc);
    free(copy);
    return result;
}

static int create_command(void *ctx, const char *name, Handler *handler, const char *flags,
                          int first, int last, int step) {
    if (count == MAX_COMMANDS) return 1;
    names[count] = strdup(name);
    handlers[count] = handler;
    count++;
    return RedisModule_CreateCommand(ctx, name, run_on_copy, flags, first, last, step);
}

static int later_version(void) { return strtol(getenv("SERVER_VERSION"), NULL, 16); }

static int lookup(const char *name, void *function) {
    if (strcmp(name, "RedisModule_CreateCommand") == 0) {
        *(void **)function = create_command;
    } else if (strcmp(name, "RedisModule_GetServerVersion") == 0) {
        *(void **)function = later_version;
    } else {
        return real_lookup(name, function);
    }
    return 0;
}

int RedisModule_OnLoad(void *ctx, void **argv, int argc) {
    void *module = dlopen(getenv("REAL_MODULE"), RTLD_NOW);
    if (module == NULL) return 1;
    find(ctx, "RedisModule_CreateCommand", &RedisModule_CreateCommand);
    find(ctx, "RedisModule_StringPtrLen", &RedisModule_StringPtrLen);
    real_lookup = *(Lookup **)ctx;
    *(Lookup **)ctx = lookup;
    Handler *load = (Handler *)dlsym(module, "RedisModule_OnLoad");
    return load(ctx, argv, argc);
}
