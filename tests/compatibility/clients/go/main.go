// Uses every operation of go-zookeeper, and prints each result.
//
//	client HOST:PORT,... ROOT OBSERVER_LINE
//
// tests/compatibility/clients/transcripts.py runs the program.
package main

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/go-zookeeper/zk"
)

var (
	hosts         []string
	root          string
	client, other *zk.Conn
	open          = zk.WorldACL(zk.PermAll)
)

func main() {
	hosts, root = strings.Split(os.Args[1], ","), os.Args[2]
	client, other = connect(), connect()
	create(client, "")
	znodes()
	kinds()
	watches()
	multi()
	acls()
	lock()
	across("restart")
	across("election")
	ask("turn")
	words()
	reconfig(os.Args[3])
	client.Close()
	other.Close()
}

func znodes() {
	n := root + "/n"
	say("create")(client.Create(n, []byte("made"), zk.FlagPersistent, open))
	say("create again")(client.Create(n, nil, zk.FlagPersistent, open))
	say("create without parent")(client.Create(root+"/none/n", nil, zk.FlagPersistent, open))
	say("ephemeral")(client.Create(n+"/e", nil, zk.FlagEphemeral, open))
	say("child of an ephemeral")(client.Create(n+"/e/c", nil, zk.FlagPersistent, open))
	say("sequential")(client.Create(n+"/s-", nil, zk.FlagSequence, open))
	say("both")(client.Create(n+"/", nil, zk.FlagEphemeralSequential, open))
	say("unicode")(client.Create(n+"/字é", nil, zk.FlagPersistent, open))
	say("exists")(client.Exists(n + "/e"))
	say("exists not")(client.Exists(root + "/none"))
	say("get")(client.Get(n))
	say("get nothing")(client.Get(root + "/none"))
	say("set")(client.Set(n, []byte("changed"), 0))
	say("set with an old version")(client.Set(n, nil, 0))
	say("set large")(client.Set(n, make([]byte, 1_000_000), -1))
	data, _, err := client.Get(n)
	say("get large")(len(data), err)
	say("children")(client.Children(n))
	say("sync")(client.Sync(n))
	say("delete a parent")(client.Delete(n, -1))
	say("delete with a wrong version")(client.Delete(n+"/e", 7))
	say("delete")(client.Delete(n+"/e", 0))
	say("delete again")(client.Delete(n+"/e", -1))
	name, err := client.CreateProtectedEphemeralSequential(n+"/p-", nil, open)
	say("protected")(regexp.MustCompile("[0-9a-f]{32}").ReplaceAllString(name, "GUID"), err)
}

func kinds() {
	say("container")(client.CreateContainer(root+"/box", nil, zk.FlagContainer, open))
	must(client.Delete(create(client, "/box/c"), -1))
	say("TTL")(client.CreateTTL(root+"/ttl", nil, zk.FlagTTL, open, time.Millisecond))
	flag := int32(zk.FlagPersistentSequentialWithTTL)
	say("sequential TTL")(client.CreateTTL(root+"/n/t-", nil, flag, open, time.Hour))
	for _, name := range []string{"/box", "/ttl"} {
		until(func() bool {
			exists, _, err := client.Exists(root + name)
			return err == nil && !exists
		})
		say("the server deletes")(name)
	}
}

func watches() {
	w := root + "/w"
	created := watchExists(w)
	create(other, "/w")
	say("watch for a creation")(next(created))
	data, children := watchData(w), watchChildren(w)
	must(other.Set(w, nil, -1))
	create(other, "/w/c")
	say("data watch and child watch")(next(data), next(children))
	data, children = watchData(w+"/c"), watchChildren(w+"/c")
	must(other.Delete(w+"/c", -1))
	say("watches at a deletion")(next(data), next(children))
}

func multi() {
	m := root + "/m"
	say("multi")(client.Multi(
		&zk.CreateRequest{Path: m, Acl: open},
		&zk.CreateRequest{Path: m + "/s-", Acl: open, Flags: zk.FlagEphemeralSequential},
		&zk.SetDataRequest{Path: m, Data: []byte("x")},
		&zk.CheckVersionRequest{Path: m, Version: 1},
		&zk.DeleteRequest{Path: m + "/s-0000000000"},
	))
	say("failed multi")(client.Multi(
		&zk.SetDataRequest{Path: m, Data: []byte("y"), Version: -1},
		&zk.CheckVersionRequest{Path: m, Version: 9},
		&zk.DeleteRequest{Path: m, Version: -1},
	))
	say("after the failed multi")(client.Get(m))
}

func acls() {
	p, own := root+"/p", zk.AuthACL(zk.PermAll)
	say("create for nobody")(client.Create(p, nil, zk.FlagPersistent, own))
	say("login")(client.AddAuth("digest", []byte("ann:one")))
	say("create for ann")(client.Create(p, []byte("secret"), zk.FlagPersistent, own))
	say("get the ACL")(client.GetACL(p))
	catchUp(other)
	say("a stranger reads")(other.Get(p))
	shared := append(zk.DigestACL(zk.PermRead, "bob", "two"), own...)
	say("set the ACL with a wrong version")(client.SetACL(p, shared, 3))
	say("set the ACL")(client.SetACL(p, shared, 0))
	must(other.AddAuth("digest", []byte("bob:two")))
	catchUp(other)
	say("a reader reads")(other.Get(p))
	say("a reader writes")(other.Set(p, nil, -1))
	refused := connect()
	say("login with an unknown scheme")(refused.AddAuth("none", []byte("x")))
	refused.Close()
}

// lock passes a lock on twice: by Unlock, and by the end of its holder's session.
func lock() {
	path, leaving := root+"/lock", connect()
	first := zk.NewLock(client, path, open)
	say("lock")(first.LockWithData([]byte("first")))
	taken := make(chan string)
	for place, conn := range []*zk.Conn{leaving, other} {
		go func(place int, conn *zk.Conn) {
			taken <- fmt.Sprint(place, zk.NewLock(conn, path, open).Lock())
		}(place, conn)
		until(func() bool {
			contenders, _, _ := client.Children(path)
			return len(contenders) == place+2
		})
	}
	say("taken while it is held")(ready(taken))
	say("unlock")(first.Unlock(), next(taken), ready(taken))
	leaving.Close()
	say("end of the holder's session")(next(taken))
}

// across shows that the session, its login, its ephemeral znodes and its watches outlive a fault.
func across(fault string) {
	path, id := create(client, "/"+fault), client.SessionID()
	for _, name := range []string{"/changed", "/deleted", "/unchanged"} {
		must(client.Create(path+name, nil, zk.FlagEphemeral, open))
	}
	changed, deleted := watchData(path+"/changed"), watchData(path+"/deleted")
	unchanged, created := watchData(path+"/unchanged"), watchExists(path+"/created")
	children := watchChildren(path)
	ask(fault)
	catchUp(other)
	must(other.Set(path+"/changed", nil, -1))
	must(other.Delete(path+"/deleted", -1))
	create(other, "/"+fault+"/created")
	say("watches across the "+fault)(next(changed), next(deleted), next(created), next(children))
	catchUp(client)
	say("same session, false event")(client.SessionID() == id, ready(unchanged))
	say("login across the " + fault)(client.Set(root+"/p", nil, -1))
	must(other.Set(path+"/unchanged", nil, -1))
	say("later event")(next(unchanged))
}

// reconfig adds an observer that does not run, and removes it.
func reconfig(observer string) {
	joining := []string{observer}
	say("reconfig without rights")(client.IncrementalReconfig(joining, nil, -1))
	must(client.AddAuth("digest", []byte("super:test")))
	before := members()
	say("reconfig from an old version")(client.IncrementalReconfig(joining, nil, 1))
	_, err := client.IncrementalReconfig(joining, nil, -1)
	say("reconfig adds")(err, len(members()))
	_, err = client.Reconfig(before, -1)
	say("reconfig with all members")(err, len(members()))
}

func members() []string {
	catchUp(client)
	data, _, err := client.Get("/zookeeper/config")
	must(err)
	lines := regexp.MustCompile(`server\..*`).FindAllString(string(data), -1)
	return lines
}
