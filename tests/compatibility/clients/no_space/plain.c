/* Prints the errors of a create and of a multi, and whether the session can still write. */
#include <stdio.h>
#include <stdlib.h>
#include <zookeeper/zookeeper.h>

static void on_event(zhandle_t *zk, int type, int state, const char *path, void *context)
{
	if (state != ZOO_CONNECTED_STATE)
		exit(1);
}

int main(int count, char **arguments)
{
	zhandle_t *zk = zookeeper_init(arguments[1], on_event, 30000, NULL, NULL, 0);
	zoo_op_t ops[2];
	zoo_op_result_t results[2];

	zoo_check_op_init(&ops[0], "/", -1);
	zoo_create_op_init(&ops[1], "/more", "", 0, &ZOO_OPEN_ACL_UNSAFE, 0, NULL, 0);
	printf("%d\n", zoo_create(zk, "/more", "", 0, &ZOO_OPEN_ACL_UNSAFE, 0, NULL, 0));
	printf("%d\n", zoo_multi(zk, 2, ops, results));
	printf("%d\n", zoo_set(zk, "/leak", "", 0, -1));
	return 0;
}
