package main

import (
	"bufio"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"
)

const redisTimeout = time.Second

// behavior holds how GET / differs from a good release without a database. The health check passes regardless.
type behavior struct {
	status     int
	delay      time.Duration
	startDelay time.Duration
	redis      string
}

var release behavior

func (b *behavior) addFlags() {
	flag.IntVar(&b.status, "status", 0, "respond to / with this status `code`")
	flag.DurationVar(&b.delay, "delay", 0, "wait this long before responding to /")
	flag.DurationVar(&b.startDelay, "start-delay", 0, "wait this long before listening")
	flag.StringVar(&b.redis, "redis", "", "count visits of / in the Redis at this `address`, or fail with 500")
}

func (b *behavior) serve(w http.ResponseWriter, r *http.Request) {
	time.Sleep(b.delay)
	if b.status != 0 {
		http.Error(w, http.StatusText(b.status), b.status)
		return
	}

	if b.redis != "" {
		if err := countVisit(b.redis); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
	}
	serveHello(w, r)
}

func countVisit(addr string) error {
	conn, err := net.DialTimeout("tcp", addr, redisTimeout)
	if err != nil {
		return err
	}
	defer conn.Close()

	_ = conn.SetDeadline(time.Now().Add(redisTimeout)) // the read fails too
	if _, err := io.WriteString(conn, "INCR visits\r\n"); err != nil {
		return err
	}

	reply, err := bufio.NewReader(conn).ReadString('\n')
	if err == nil && !strings.HasPrefix(reply, ":") {
		err = fmt.Errorf("redis replies %q", reply)
	}
	return err
}
