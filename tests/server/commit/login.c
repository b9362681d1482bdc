/* A module whose command LOGIN gives the connection a user that ACL LIST does not show. That user may
 * do everything except LPUSH. */
#include "../module.h"

static void *user;

static int login(void *ctx, void **argv, int argc) {
    if (RedisModule_AuthenticateClientWithUser(ctx, user, NULL, NULL, NULL)) {
        return RedisModule_ReplyWithError(ctx, "ERR no login");
    }
    return RedisModule_ReplyWithSimpleString(ctx, "OK");
}

int RedisModule_OnLoad(void *ctx) {
    if (start(ctx, "login")) return 1;
    user = RedisModule_CreateModuleUser("visitor");
    const char *rules[] = {"on", "allkeys", "allcommands", "-lpush"};
    for (int at = 0; at < 4; at++) {
        if (RedisModule_SetModuleUserACL(user, rules[at])) return 1;
    }
    return RedisModule_CreateCommand(ctx, "login", login, "", 0, 0, 0);
}
