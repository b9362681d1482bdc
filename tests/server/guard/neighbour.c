/* A module that stands for valkey-search. It listens to every keyspace event. On Valkey, it also
 * blocks each writer, by the rules of valkey-search, and lets it go at once.
 *
 * NEIGHBOUR.HOLD keeps the writers blocked until NEIGHBOUR.FREE, which returns their number.
 * FT._LIST names an index until NEIGHBOUR.HIDE. */
#include "../module.h"
#include <errno.h>

enum { IN_SCRIPT = 1, IN_TRANSACTION = 2, REPLICATED = 1 << 12 };
enum { KEY_MISS = 1 << 11, ALL_EVENTS = (1 << 15) - 4 };
enum { MAX_HELD = 16 };
static const unsigned long long AOF_CLIENT = -1ULL;

static int is_valkey, is_holding, is_hidden, held_count;
static void *held[MAX_HELD];

static int heard(void *ctx, int type, const char *event, void *key) {
    /* Many server functions set errno. */
    errno = ENOTSUP;
    if (!is_valkey || type == KEY_MISS || RedisModule_GetClientId(ctx) == AOF_CLIENT) return 0;
    if (RedisModule_GetContextFlags(ctx) & (IN_SCRIPT | IN_TRANSACTION | REPLICATED)) return 0;
    void *writer = RedisModule_BlockClient(ctx, NULL, NULL, NULL, 0);
    if (writer == NULL) return 0;
    if (is_holding && held_count < MAX_HELD) {
        held[held_count++] = writer;
    } else {
        RedisModule_UnblockClient(writer, NULL);
    }
    return 0;
}

static int hold(void *ctx, void **argv, int argc) {
    is_holding = 1;
    return RedisModule_ReplyWithSimpleString(ctx, "OK");
}

static int free_all(void *ctx, void **argv, int argc) {
    for (int at = 0; at < held_count; at++) RedisModule_UnblockClient(held[at], NULL);
    RedisModule_ReplyWithLongLong(ctx, held_count);
    is_holding = 0;
    held_count = 0;
    return 0;
}

static int hide(void *ctx, void **argv, int argc) {
    is_hidden = 1;
    return RedisModule_ReplyWithSimpleString(ctx, "OK");
}

static int list(void *ctx, void **argv, int argc) {
    if (is_hidden) return RedisModule_ReplyWithArray(ctx, 0);
    RedisModule_ReplyWithArray(ctx, 1);
    return RedisModule_ReplyWithSimpleString(ctx, "index");
}

int RedisModule_OnLoad(void *ctx) {
    if (start(ctx, "search")) return 1;
    is_valkey = find(ctx, "ValkeyModule_BlockClient", &RedisModule_BlockClient) == 0;
    return RedisModule_SubscribeToKeyspaceEvents(ctx, ALL_EVENTS, heard) ||
           RedisModule_CreateCommand(ctx, "neighbour.hold", hold, "", 0, 0, 0) ||
           RedisModule_CreateCommand(ctx, "neighbour.free", free_all, "", 0, 0, 0) ||
           RedisModule_CreateCommand(ctx, "neighbour.hide", hide, "", 0, 0, 0) ||
           RedisModule_CreateCommand(ctx, "ft._list", list, "", 0, 0, 0);
}
