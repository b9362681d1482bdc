/* A module with the name of redis-lock and the version 0.1.0, which both released builds have. */
typedef void SetAttributes(void *context, const char *name, int version, int api_version);

int RedisModule_OnLoad(int (**get_api)(const char *, void *)) {
    SetAttributes *set_attributes;
    (*get_api)("RedisModule_SetModuleAttribs", &set_attributes);
    set_attributes(get_api, "redislock", 100, 1);
    return 0;
}
