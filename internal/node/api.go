package node

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// headerTimeout bounds how long a client may take to send its request headers.
const headerTimeout = 10 * time.Second

// listenAPI opens the API's sockets. It fails if another daemon is listening on one of them.
func (n *localNode) listenAPI() ([]net.Listener, error) {
	var out []net.Listener
	for _, h := range n.cfg.Hosts {
		l, err := n.listenAt(h)
		if err != nil {
			for _, l := range out {
				l.Close()
			}

			return nil, fmt.Errorf("opening %s: %w", h, err)
		}

		out = append(out, l)
	}

	return out, nil
}

func (n *localNode) listenAt(host string) (net.Listener, error) {
	if path, ok := strings.CutPrefix(host, "unix://"); ok {
		return listenUnix(path, n.cfg.SocketGroup)
	}

	addr, err := n.cfg.TCPAddr(host)
	if err != nil {
		return nil, err
	}

	tlsConfig, err := n.cfg.ServerTLS()
	if err != nil {
		return nil, err
	}

	l, err := net.Listen("tcp", addr)
	if err != nil || tlsConfig == nil {
		return l, err
	}

	return tls.NewListener(l, tlsConfig), nil
}

func listenUnix(path, group string) (net.Listener, error) {
	if c, err := net.DialTimeout("unix", path, time.Second); err == nil {
		c.Close()
		return nil, errors.New("another daemon is listening on it")
	}

	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return nil, err
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}

	// Set the mode with chmod, because the umask is process-wide. Until then only root, the owner, can connect.
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path})
	if err != nil {
		return nil, err
	}

	gid := 0
	if g, err := user.LookupGroup(group); err == nil {
		gid, _ = strconv.Atoi(g.Gid)
	}

	if err := errors.Join(os.Chown(path, 0, gid), os.Chmod(path, 0o660)); err != nil {
		l.Close()
		return nil, err
	}

	return socketListener{l}, nil
}

// serveAPI serves h until ctx is done, then gives open requests a second to finish.
func serveAPI(ctx context.Context, l net.Listener, h http.Handler, log *slog.Logger) error {
	var protocols http.Protocols
	protocols.SetHTTP1(true)
	protocols.SetUnencryptedHTTP2(true) // for gRPC

	s := &http.Server{
		Handler:           h,
		Protocols:         &protocols,
		ReadHeaderTimeout: headerTimeout,
		MaxHeaderBytes:    1 << 20,
		BaseContext:       func(net.Listener) context.Context { return ctx },
		ConnContext:       withSocketUser,
		ErrorLog:          slog.NewLogLogger(log.Handler(), slog.LevelWarn), // operators want to see failed connections
	}

	stop := context.AfterFunc(ctx, func() {
		shutdownCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()

		if s.Shutdown(shutdownCtx) != nil {
			s.Close()
		}
	})
	defer stop()

	if err := s.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}

	return nil
}
