// A module of Redis and Valkey whose JSON and Bloom commands mean something else than those of Marline.
// Load it with the name and the version that it is to report. Documents are texts, and paths are ignored:
//
//   JSON.SET, JSON.MSET   store the text          JSON.NUMINCRBY   adds twice the number
//   JSON.DEL              leaves {}               BF.ADD           creates a value of the type of valkey-bloom

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { READ = 1, WRITE = 2, AS_TEXT = 3 };

static int (*get_api)(const char *, void *);
static void *document_type, *filter_type;

static void *function(const char *name) {
    void *found = NULL;
    get_api(name, &found);
    return found;
}

// A function of the module API, with its result and parameters. The packages of the servers have no header.
#define API(result, name, ...) ((result (*)(__VA_ARGS__))function("RedisModule_" #name))

static const char *text(void *word) { return API(const char *, StringPtrLen, void *, size_t *)(word, NULL); }

static void *open_key(void *context, void *name, int mode) {
    API(void, AutoMemory, void *)(context);
    return API(void *, OpenKey, void *, void *, int)(context, name, mode);
}

static const char *value_of(void *context, void *name) {
    return API(const char *, ModuleTypeGetValue, void *)(open_key(context, name, READ));
}

static void store(void *context, void *name, void *type, const char *value) {
    void *key = open_key(context, name, READ | WRITE), *old = NULL, *new = strdup(value);
    if (API(int, ModuleTypeReplaceValue, void *, void *, void *, void **)(key, type, new, &old))
        API(int, ModuleTypeSetValue, void *, void *, void *)(key, type, new);
    free(old);
}

static int replicate(void *context) {
    API(int, ReplicateVerbatim, void *)(context);
    return API(int, ReplyWithSimpleString, void *, const char *)(context, "OK");
}

static int get(void *context, void **words, int count) {
    return API(int, ReplyWithCString, void *, const char *)(context, value_of(context, words[1]));
}

static int set(void *context, void **words, int count) {
    for (int at = 1; at + 2 < count; at += 3) store(context, words[at], document_type, text(words[at + 2]));
    return replicate(context);
}

static int delete(void *context, void **words, int count) {
    store(context, words[1], document_type, "{}");
    return replicate(context);
}

static int increment(void *context, void **words, int count) {
    const char *old = value_of(context, words[1]);
    char sum[32];
    snprintf(sum, sizeof sum, "%ld", (old ? atol(old) : 0) + 2 * atol(text(words[3])));
    store(context, words[1], document_type, sum);
    return replicate(context);
}

static int add(void *context, void **words, int count) {
    store(context, words[1], filter_type, "bits");
    return replicate(context);
}

static void *load(void *file, int encoding) { return strdup(text(API(void *, LoadString, void *)(file))); }

static void save(void *file, char *value) {
    API(void, SaveStringBuffer, void *, char *, size_t)(file, value, strlen(value));
}

static void *copy(void *from, void *to, char *value) { return strdup(value); }

static void define(void *context, const char *name, void *handler, int last_key, int step) {
    API(int, CreateCommand, void *, const char *, void *, const char *, int, int, int)
    (context, name, handler, handler == get ? "readonly" : "write", 1, last_key, step);
}

int RedisModule_OnLoad(void *context, void **words, int count) {
    // RedisModuleTypeMethods in its version 3.
    void *methods[14] = {(void *)3, load, save, [4] = strlen, [6] = free, [12] = copy};
    get_api = *(void **)context;
    API(void, SetModuleAttribs, void *, const char *, int, int)(context, text(words[0]), atoi(text(words[1])), 1);
    document_type = API(void *, CreateDataType, void *, char *, int, void *)(context, "ReJSON-RL", AS_TEXT, methods);
    filter_type = API(void *, CreateDataType, void *, char *, int, void *)(context, "bloomfltr", 1, methods);
    define(context, "json.get", get, 1, 1);
    define(context, "json.set", set, 1, 1);
    define(context, "json.mset", set, -3, 3);
    define(context, "json.del", delete, 1, 1);
    define(context, "json.numincrby", increment, 1, 1);
    define(context, "bf.add", add, 1, 1);
    return 0;
}
