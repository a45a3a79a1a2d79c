package lab

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"sync"
	"time"
)

// loopbackLink matches a whole line with the address that a window prints.
var loopbackLink = regexp.MustCompile(`(?m)^(http://127\.0\.0\.1:\S+)\n`)

// startWindow starts a window into the lab: a program of bin/ that listens on the machine's own loopback address until
// [Lab.Down]. It returns the link that the program prints.
func (l *Lab) startWindow(ctx context.Context, name, program string, args ...string) (string, error) {
	// The file is private, because the console's link makes its holder root.
	log, err := os.CreateTemp(l.Dir(), name+"-*.log")
	if err != nil {
		return "", err
	}
	defer log.Close()

	cmd := exec.Command(filepath.Join(l.Root, "bin", program), args...)
	env := []string{hostMarker + "=" + name, "DOCKER_CONFIG=" + filepath.Join(l.Dir(), "client")}
	exited, err := l.detach(cmd, env, log.Name())
	if err != nil {
		return "", err
	}

	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()

	var link string
	err = Wait(ctx, "the "+name+" prints its address", func(context.Context) error {
		select {
		case err := <-exited:
			return GiveUp(fmt.Errorf("process exited: %v", err))
		default:
		}

		m := loopbackLink.FindStringSubmatch(tail(log.Name(), 30) + "\n")
		if m == nil {
			return errors.New("not yet")
		}

		link = m[1]
		return nil
	})
	if err != nil {
		return "", fmt.Errorf("%w\n%s", err, tail(log.Name(), 30))
	}

	return link, nil
}

// StartConsole starts a console of the first host's swarm, and returns its link, which works once.
func (l *Lab) StartConsole(ctx context.Context) (string, error) {
	if os.Geteuid() != 0 {
		return "", errNotRoot
	}

	h, err := l.lookupHost(1)
	if err != nil {
		return "", err
	}

	return l.startWindow(ctx, "console", "shoal", "-H", "unix://"+h.bindPath(), "console", "--no-open")
}

// Forward passes connections from 127.0.0.1 to a published port of the swarm, until ctx ends. It listens on the same
// port if that is free, and prints the address.
func (l *Lab) Forward(ctx context.Context, port string) error {
	listener, err := net.Listen("tcp", "127.0.0.1:"+port)
	if err != nil {
		listener, err = net.Listen("tcp", "127.0.0.1:0")
	}
	if err != nil {
		return err
	}
	defer listener.Close()
	defer context.AfterFunc(ctx, func() { listener.Close() })()

	l.logf("http://%s", listener.Addr())
	for {
		conn, err := listener.Accept()
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}

		go l.forwardConnection(ctx, conn.(*net.TCPConn), port)
	}
}

func (l *Lab) forwardConnection(ctx context.Context, client *net.TCPConn, port string) {
	defer client.Close()

	server, err := l.dialAnyHost(ctx, port)
	if err != nil {
		l.logf("%v", err)
		return
	}
	defer server.Close()
	defer context.AfterFunc(ctx, func() { client.Close(); server.Close() })()

	// An error in either direction shows as the end of that direction.
	pass := func(to, from *net.TCPConn) {
		_, _ = io.Copy(to, from)
		_ = to.CloseWrite()
	}

	var upload sync.WaitGroup
	upload.Go(func() { pass(server, client) })
	pass(client, server)
	upload.Wait()
}

// dialAnyHost connects the outside client to the first host that answers, as a load balancer would.
func (l *Lab) dialAnyHost(ctx context.Context, port string) (*net.TCPConn, error) {
	hosts, err := l.Hosts()
	if err != nil {
		return nil, err
	}

	for _, h := range hosts {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		conn, err := Dial(ctx, ClientNamespace, "tcp", net.JoinHostPort(h.Addr, port))
		cancel()
		if err == nil {
			return conn.(*net.TCPConn), nil
		}
	}

	return nil, fmt.Errorf("no host answers on port %s", port)
}
