// The library's parsers of four-letter words.

package main

import (
	"io"
	"net"
	"regexp"

	"github.com/go-zookeeper/zk"
)

func words() {
	say("ruok")(zk.FLWRuok(hosts, within))

	// FLWSrvr expects the build date as MM/DD/YYYY. Apache ZooKeeper 3.9 writes YYYY-MM-DD.
	stats, ok := zk.FLWSrvr(hosts[:1], within)
	say("srvr")(ok, stats[0].Error)
	var modes []string
	for _, host := range hosts {
		stats, ok = zk.FLWSrvr([]string{withOldDate(host)}, within)
		one := stats[0]
		say("srvr with the old date")(ok, one.Error, one.Epoch > 0, one.NodeCount > 20)
		modes = append(modes, one.Mode.String())
	}
	say("modes")(modes)

	// The line of the connection that asks has no session, and so makes FLWCons report a failure.
	must(client.Exists(root))
	servers, ok := zk.FLWCons([]string{client.Server()}, within)
	say("cons")(ok, servers[0].Error)
	for _, one := range servers[0].Clients {
		if one.SessionID == client.SessionID() {
			say("own connection")(one.Timeout, one.Received > 0, one.Sent > 0, one.Lzxid > 0)
		}
	}
}

// withOldDate returns an address that answers one word as the server does, but for the build date.
func withOldDate(host string) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(err)
	go func() {
		defer listener.Close()
		asker, err := listener.Accept()
		must(err)
		defer asker.Close()
		server, err := net.Dial("tcp", host)
		must(err)
		defer server.Close()
		must(io.CopyN(server, asker, 4))
		answer, err := io.ReadAll(server)
		must(err)
		date := regexp.MustCompile(`built on (\d{4})-(\d\d)-(\d\d)`)
		must(asker.Write(date.ReplaceAll(answer, []byte("built on $2/$3/$1"))))
	}()
	return listener.Addr().String()
}
