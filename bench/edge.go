package bench

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// edgeClients send edgeRequests each, for a response of edgeBodyBytes.
	edgeClients   = 64
	edgeRequests  = 200
	edgeBodyBytes = 1 << 10

	edgePlainAddr  = "127.0.0.1:9080"
	edgeSecureAddr = "127.0.0.1:9443"
	edgeRunTimeout = 5 * time.Minute
	// edgeSettleTime lets a proxy finish its start after it has opened its port.
	edgeSettleTime = time.Second
)

// httpProxy is one process that ends TLS and forwards to a server. Its configuration is the file "conf" and its stdin.
type httpProxy struct {
	name    string
	command string // runs in bin/httpproxies
	config  string // template with PLAIN, SECURE and SERVER_PORT
}

var httpProxies = []httpProxy{
	{"shoal-edge", "../shoal-edge -control edge.sock -http PLAIN -https SECURE", `{
  "Backends": {"web": ["127.0.0.1"]},
  "Routes": [{"Rule": "Host(\"127.0.0.1\")", "HTTP": true, "HTTPS": true,
    "Upstream": {"Services": ["web"], "Port": SERVER_PORT, "Scheme": "http"}}]
}`},
	{"Caddy", "root/usr/bin/caddy run --adapter caddyfile --config conf", `{
  admin off
  auto_https off
  default_bind 127.0.0.1
}
(forward) {
  reverse_proxy 127.0.0.1:SERVER_PORT {
    transport http {
      keepalive_idle_conns_per_host 128
    }
  }
}
http://PLAIN {
  import forward
}
https://SECURE {
  tls pair.pem pair.pem
  import forward
}
`},
	{"nginx", "root/usr/sbin/nginx -e stderr -p . -c conf", `daemon off; master_process off; pid nginx.pid;
events { worker_connections 1024; }
http {
  access_log off; keepalive_requests 1000000;
  client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
  upstream web { server 127.0.0.1:SERVER_PORT; keepalive 128; }
  server {
    listen PLAIN; listen SECURE ssl http2;
    ssl_certificate pair.pem; ssl_certificate_key pair.pem;
    location / { proxy_pass http://web; proxy_http_version 1.1; proxy_set_header Connection ""; }
  }
}
`},
	{"HAProxy", "root/usr/sbin/haproxy -db -f conf", `global
  maxconn 1024
listen web
  mode http
  timeout connect 5s
  timeout client 1m
  timeout server 1m
  bind PLAIN
  bind SECURE ssl crt pair.pem alpn h2
  server s 127.0.0.1:SERVER_PORT
`},
}

// MeasureEdge measures bin/shoal-edge and Debian's HTTP proxies in turn, on loopback.
func MeasureEdge(ctx context.Context, bin string, runs int, r *Report) error {
	dir := filepath.Join(bin, "httpproxies")
	if _, err := fetchProxies(ctx, dir, "caddy"); err != nil {
		return err
	}
	if err := writeKeyPair(filepath.Join(dir, "pair.pem")); err != nil {
		return err
	}

	body := make([]byte, edgeBodyBytes)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write(body) }))
	defer server.Close()

	port := fmt.Sprint(server.Listener.Addr().(*net.TCPAddr).Port)
	fill := strings.NewReplacer("PLAIN", edgePlainAddr, "SECURE", edgeSecureAddr, "SERVER_PORT", port).Replace
	for range runs {
		for _, p := range httpProxies {
			p.command, p.config = fill(p.command), fill(p.config)
			if err := p.run(ctx, dir, r); err != nil {
				return fmt.Errorf("%s: %w", p.name, err)
			}
		}
	}

	return nil
}

// writeKeyPair saves the certificate of package httptest with its key.
func writeKeyPair(file string) error {
	server := httptest.NewTLSServer(nil)
	defer server.Close()

	pair := server.TLS.Certificates[0]
	key, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	if err != nil {
		return err
	}

	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pair.Certificate[0]})
	return os.WriteFile(file, append(text, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...), 0o600)
}

func (p httpProxy) run(ctx context.Context, dir string, r *Report) error {
	if err := os.WriteFile(filepath.Join(dir, "conf"), []byte(p.config), 0o644); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, edgeRunTimeout)
	defer cancel()

	libs, _ := filepath.Glob(filepath.Join(dir, "root/usr/lib/*-linux-gnu"))
	args := strings.Fields(p.command)
	cmd := exec.CommandContext(ctx, filepath.Join(dir, args[0]), args[1:]...)
	cmd.Dir = dir
	cmd.Env = []string{"HOME=" + dir, "LD_LIBRARY_PATH=" + strings.Join(libs, ":")}
	cmd.Stdin = strings.NewReader(p.config)

	var output strings.Builder
	cmd.Stdout, cmd.Stderr = &output, &output
	if err := cmd.Start(); err != nil {
		return err
	}

	err := p.measure(ctx, cmd.Process.Pid, r)
	cancel()
	_ = cmd.Wait() // killed
	if err != nil {
		return fmt.Errorf("%w\n%s", err, &output)
	}

	return nil
}

func (p httpProxy) measure(ctx context.Context, pid int, r *Report) error {
	client := &http.Client{Transport: &http.Transport{
		TLSClientConfig:     &tls.Config{InsecureSkipVerify: true},
		ForceAttemptHTTP2:   true,
		MaxIdleConnsPerHost: edgeClients,
	}}
	defer client.CloseIdleConnections()

	startCtx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()

	if err := poll(startCtx, 50*time.Millisecond, connectToProxy); err != nil {
		return err
	}

	time.Sleep(edgeSettleTime)
	idle, err := PSS(pid)
	if err != nil {
		return err
	}

	urls := []string{"http://" + edgePlainAddr, "https://" + edgeSecureAddr}
	for _, url := range urls {
		if err := poll(startCtx, 50*time.Millisecond, func() error { return getBody(client, url) }); err != nil {
			return err
		}
	}

	warm, err := PSS(pid)
	if err != nil {
		return err
	}

	for i, version := range []string{"HTTP/1.1", "HTTP/2 over TLS"} {
		cost, err := cpuPerRequest(client, urls[i], pid)
		if err != nil {
			return err
		}
		r.Add(p.name, "CPU per request, "+version, "µs", cost.Seconds()*1e6)
	}

	loaded, err := PSS(pid)
	r.Add(p.name, "memory before any request", "MB", idle)
	r.Add(p.name, "memory after the first requests", "MB", warm)
	r.Add(p.name, "memory after the load", "MB", loaded)
	return err
}

func connectToProxy() error {
	conn, err := net.DialTimeout("tcp", edgePlainAddr, time.Second)
	if err != nil {
		return err
	}
	return conn.Close()
}

func cpuPerRequest(client *http.Client, url string, pid int) (time.Duration, error) {
	before, err := CPUTime(pid)
	if err != nil {
		return 0, err
	}

	var clients errgroup.Group
	for range edgeClients {
		clients.Go(func() (err error) {
			for i := 0; i < edgeRequests && err == nil; i++ {
				err = getBody(client, url)
			}
			return err
		})
	}
	if err := clients.Wait(); err != nil {
		return 0, err
	}

	after, err := CPUTime(pid)
	return (after - before) / (edgeClients * edgeRequests), err
}

func getBody(client *http.Client, url string) error {
	resp, err := client.Get(url)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	n, err := io.Copy(io.Discard, resp.Body)
	if n != edgeBodyBytes || resp.TLS != nil && resp.ProtoMajor != 2 {
		return fmt.Errorf("%s: %s %s with %d bytes", url, resp.Proto, resp.Status, n)
	}

	return err
}
