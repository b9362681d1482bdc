/* A module with a number that belongs to no key. The number is in RDB files, as the definition of a search index is. */
#include <stdint.h>

static uint64_t number;
static void (*save_number)(void *, uint64_t);
static uint64_t (*load_number)(void *);
static int (*reply)(void *, long long), (*propagate)(void *);

static void save(void *file, int when) { save_number(file, number); }
static int load(void *file, int version, int when) { number = load_number(file); return 0; }
static int get(void *ctx, void *args, int count) { return reply(ctx, number); }
static int add(void *ctx, void *args, int count) { number++; propagate(ctx); return reply(ctx, number); }

int RedisModule_OnLoad(void *ctx) {
    int (*find)(const char *, void *) = *(void **)ctx;
    void (*name)(void *, const char *, int, int);
    void *(*add_type)(void *, const char *, int, void *);
    int (*add_command)(void *, const char *, void *, const char *, int, int, int);
    struct { uint64_t version; void *for_keys[6], *load, *save; int before_keys; } type = {2, {0}, load, save, 1};
    find("RedisModule_SetModuleAttribs", &name);
    find("RedisModule_CreateDataType", &add_type);
    find("RedisModule_CreateCommand", &add_command);
    find("RedisModule_SaveUnsigned", &save_number);
    find("RedisModule_LoadUnsigned", &load_number);
    find("RedisModule_ReplyWithLongLong", &reply);
    find("RedisModule_ReplicateVerbatim", &propagate);
    name(ctx, "number", 1, 1);
    add_type(ctx, "number-00", 0, &type);
    add_command(ctx, "number.get", get, "readonly", 0, 0, 0);
    return add_command(ctx, "number.add", add, "write", 0, 0, 0);
}
