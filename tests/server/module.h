/* Declares the part of the module API that the modules of the tests use. */
#include <stddef.h>

typedef int Handler(void *ctx, void **argv, int argc);
typedef int Listener(void *ctx, int type, const char *event, void *key);

#define FUNCTIONS(EACH)                                                                            \
    EACH(int, AuthenticateClientWithUser, void *, void *, void *, void *, void *)                  \
    EACH(void *, BlockClient, void *, Handler *, Handler *, void *, long long)                     \
    EACH(void *, Call, void *, const char *, const char *, ...)                                    \
    EACH(int, CreateCommand, void *, const char *, Handler *, const char *, int, int, int)         \
    EACH(void *, CreateModuleUser, const char *)                                                   \
    EACH(void, FreeCallReply, void *)                                                              \
    EACH(unsigned long long, GetClientId, void *)                                                  \
    EACH(int, GetContextFlags, void *)                                                             \
    EACH(int, ReplyWithArray, void *, long)                                                        \
    EACH(int, ReplyWithCallReply, void *, void *)                                                  \
    EACH(int, ReplyWithError, void *, const char *)                                                \
    EACH(int, ReplyWithLongLong, void *, long long)                                                \
    EACH(int, ReplyWithSimpleString, void *, const char *)                                         \
    EACH(int, SetModuleAttribs, void *, const char *, int, int)                                    \
    EACH(int, SetModuleUserACL, void *, const char *)                                              \
    EACH(const char *, StringPtrLen, const void *, size_t *)                                       \
    EACH(int, SubscribeToKeyspaceEvents, void *, int, Listener *)                                  \
    EACH(int, UnblockClient, void *, void *)                                                       \
    EACH(int, WrongArity, void *)

#define DECLARE(result, name, ...) static result (*RedisModule_##name)(__VA_ARGS__);
FUNCTIONS(DECLARE)

/* Looks up a function of the server. Returns 0 if it exists. The first field of a context points to
 * the function that finds the other functions. */
static int find(void *ctx, const char *name, void *function) {
    return (*(int (**)(const char *, void *))ctx)(name, function);
}

/* Finds all functions, and names the module. Returns 0 on success. */
static int start(void *ctx, const char *module) {
#define FIND(result, name, ...)                                                                    \
    if (find(ctx, "RedisModule_" #name, &RedisModule_##name)) return 1;
    FUNCTIONS(FIND)
    RedisModule_SetModuleAttribs(ctx, module, 1, 1);
    return 0;
}
