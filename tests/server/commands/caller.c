/* A module whose command CALL runs another command, as other modules do: without an ACL user and
 * without a connection. */
#include "../module.h"
#include <errno.h>

static int call(void *ctx, void **argv, int argc) {
    if (argc < 2) return RedisModule_ReplyWithError(ctx, "ERR no command");
    const char *command = RedisModule_StringPtrLen(argv[1], NULL);
    void *reply = RedisModule_Call(ctx, command, "!vE", argv + 2, (size_t)argc - 2);
    if (reply == NULL) return RedisModule_ReplyWithError(ctx, "ERR no reply");
    RedisModule_ReplyWithCallReply(ctx, reply);
    RedisModule_FreeCallReply(reply);
    return 0;
}

/* Many server functions set errno, for example RedisModule_ListGet if the key is not a list. */
static int changed(void *ctx, int type, const char *event, void *key) {
    errno = ENOTSUP;
    return 0;
}

int RedisModule_OnLoad(void *ctx) {
    if (start(ctx, "caller")) return 1;
    const int strings = 1 << 3;
    if (RedisModule_SubscribeToKeyspaceEvents(ctx, strings, changed)) return 1;
    return RedisModule_CreateCommand(ctx, "call", call, "write", 0, 0, 0);
}
