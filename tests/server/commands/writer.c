/* A module that writes while it handles a keyspace event, which the module API discourages but
 * allows. After `ON event command [argument]`, it runs the command once, on the key of that event. */
#include "../module.h"
#include <stdio.h>
#include <string.h>

enum { EVENT, COMMAND, ARGUMENT, WORDS };
static char words[WORDS][32];

static int on(void *ctx, void **argv, int argc) {
    if (argc < 3) return RedisModule_WrongArity(ctx);
    for (int i = 0; i < WORDS; i++) {
        const char *word = i + 1 < argc ? RedisModule_StringPtrLen(argv[i + 1], NULL) : "";
        snprintf(words[i], sizeof words[i], "%s", word);
    }
    return RedisModule_ReplyWithSimpleString(ctx, "OK");
}

static int heard(void *ctx, int type, const char *event, void *key) {
    if (strcmp(event, words[EVENT]) != 0) return 0;
    words[EVENT][0] = '\0';
    const char *format = words[ARGUMENT][0] ? "!sc" : "!s";
    RedisModule_FreeCallReply(RedisModule_Call(ctx, words[COMMAND], format, key, words[ARGUMENT]));
    return 0;
}

int RedisModule_OnLoad(void *ctx) {
    if (start(ctx, "writer")) return 1;
    const int module_events = 1 << 13;
    if (RedisModule_SubscribeToKeyspaceEvents(ctx, module_events, heard)) return 1;
    return RedisModule_CreateCommand(ctx, "on", on, "", 0, 0, 0);
}
