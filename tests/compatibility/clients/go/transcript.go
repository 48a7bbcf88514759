// Printing results, and waiting for them.

package main

import (
	"bufio"
	"fmt"
	"os"
	"sort"
	"strings"
	"time"

	"github.com/go-zookeeper/zk"
)

const (
	within         = 90 * time.Second
	sessionTimeout = 120 * time.Second
)

var input = bufio.NewReader(os.Stdin)

// say returns a function that prints the results of an operation.
func say(what string) func(...any) {
	return func(results ...any) { fmt.Printf("%s: %s\n", what, showAll(results)) }
}

func showAll[T any](values []T) string {
	shown := make([]string, len(values))
	for i, value := range values {
		shown[i] = show(value)
	}
	return strings.Join(shown, ", ")
}

// show leaves out what differs between runs: times, zxids, session ids and the order of children.
func show(value any) string {
	switch v := value.(type) {
	case []byte:
		return fmt.Sprintf("%q", v)
	case []string:
		sort.Strings(v)
	case *zk.Stat:
		if v != nil {
			return fmt.Sprintf("(versions %d/%d/%d, %d bytes, %d children, owned %t, later %t/%t)",
				v.Version, v.Cversion, v.Aversion, v.DataLength, v.NumChildren,
				v.EphemeralOwner != 0, v.Mzxid > v.Czxid, v.Pzxid > v.Czxid)
		}
	case zk.Event:
		return fmt.Sprint(v.Type, " ", v.Path)
	case zk.MultiResponse:
		return fmt.Sprintf("{%q %s %v}", v.String, show(v.Stat), v.Error)
	case []zk.MultiResponse:
		return showAll(v)
	}
	return fmt.Sprint(value)
}

// ask asks the test for something, and waits until it is done.
func ask(what string) {
	fmt.Println("?", what)
	must(input.ReadString('\n'))
}

// must ends the program if one of the results is an error.
func must(results ...any) {
	for _, result := range results {
		if err, failed := result.(error); failed {
			panic(err)
		}
	}
}

func until(condition func() bool) {
	for end := time.Now().Add(within); !condition(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			panic("not within " + within.String())
		}
	}
}

func next[T any](values <-chan T) T {
	select {
	case value := <-values:
		return value
	case <-time.After(within):
		panic("nothing within " + within.String())
	}
}

func ready[T any](values <-chan T) bool {
	select {
	case <-values:
		return true
	default:
		return false
	}
}

func connect() *zk.Conn {
	conn, _, err := zk.Connect(hosts, sessionTimeout, zk.WithLogInfo(false))
	must(err)
	until(func() bool { return conn.State() == zk.StateHasSession })
	return conn
}

// catchUp waits until the client is connected and sees all earlier writes.
func catchUp(conn *zk.Conn) {
	until(func() bool {
		_, err := conn.Set(root, nil, -1)
		return err == nil
	})
}

func create(conn *zk.Conn, name string) string {
	path, err := conn.Create(root+name, nil, zk.FlagPersistent, open)
	must(err)
	return path
}

func watchExists(path string) <-chan zk.Event {
	_, _, events, err := client.ExistsW(path)
	must(err)
	return events
}

func watchData(path string) <-chan zk.Event {
	_, _, events, err := client.GetW(path)
	must(err)
	return events
}

func watchChildren(path string) <-chan zk.Event {
	_, _, events, err := client.ChildrenW(path)
	must(err)
	return events
}
