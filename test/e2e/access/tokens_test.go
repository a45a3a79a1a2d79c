package access_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// TestTokensEndEverywhere removes a token on one manager during logs, an exec and a build on another. Then that manager
// loses its leader.
func TestTokensEndEverywhere(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	tl.CreateSwarm(3, 3)
	token, other := tl.CreateToken(1, "ci", "operator:shop"), tl.CreateToken(1, "other", "viewer")
	tl.CLI(1, "service", "create", "--name", "shop_box", "--label", "com.docker.stack.namespace=shop",
		"--constraint", "node.hostname==node3", "--init", "busybox", "sh", "-c", "echo $((6*7)); sleep 1000")

	project := t.TempDir()
	for name, text := range map[string]string{
		"compose.yaml": "name: shop\nservices: {web: {build: .}}\n",
		"Dockerfile":   "FROM busybox\nRUN echo $((6*7)); sleep 987\n",
	} {
		tl.Check(os.WriteFile(filepath.Join(project, name), []byte(text), 0o600))
	}

	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	start := func(token string, args ...string) *exec.Cmd {
		cmd := tl.CommandWithToken(ctx, 2, token, args...)
		cmd.Dir = project
		startUntilMark(tl, cmd, "42")
		return cmd
	}
	waitForFailure := func(since time.Time, commands ...*exec.Cmd) {
		for _, cmd := range commands {
			if err := cmd.Wait(); err == nil || ctx.Err() != nil {
				t.Errorf("%s: got %v, %v, want it to fail by itself", cmd, err, ctx.Err())
			}
		}
		t.Logf("%d commands have ended after %s", len(commands), time.Since(since))
	}

	bystander := start(other, "service", "logs", "--follow", "shop_box")
	open := []*exec.Cmd{
		start(token, "service", "logs", "--follow", "shop_box"),
		start(token, "exec", "shop_box.1", "sh", "-c", "echo 42; sleep 1000"),
		start(token, "deploy"),
	}
	tl.CLI(3, "token", "rm", "ci")
	waitForFailure(time.Now(), open...)
	tl.WaitFor(time.Minute, "the build's step ends", func(ctx context.Context) error {
		if pids, _ := exec.CommandContext(ctx, "pgrep", "-f", "sleep 987$").Output(); len(pids) > 0 {
			return fmt.Errorf("it has the processes %s", pids)
		}
		return nil
	})

	tl.Check(tl.Kill(ctx, 1))
	tl.Check(tl.Kill(ctx, 3))
	waitForFailure(time.Now(), bystander)
}

// flooder sends requests to a listener from outside.
type flooder struct {
	url    string
	client *http.Client

	mu       sync.Mutex
	statuses map[int]int
}

func newFlooder(tl *e2e.TestLab, n int, http2 bool) *flooder {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(tl.CLI(n, "console", "ca")))
	transport := &http.Transport{
		TLSClientConfig:   &tls.Config{RootCAs: roots},
		ForceAttemptHTTP2: http2,
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			return lab.Dial(ctx, lab.ClientNamespace, network, addr)
		},
	}
	tl.T.Cleanup(transport.CloseIdleConnections)

	return &flooder{url: tl.ListenerURL(n), client: &http.Client{Transport: transport}}
}

// send sends a request, reads its response to the end, and counts its status, or 0 for a broken connection.
func (f *flooder) send(ctx context.Context, token, method, path, body string) {
	req, _ := http.NewRequestWithContext(ctx, method, f.url+path, strings.NewReader(body)) // the URLs are valid
	req.Header.Set("Authorization", "Bearer "+token)
	req.Header.Set("Content-Type", "application/json")

	status := 0
	resp, err := f.client.Do(req)
	if err == nil {
		status = resp.StatusCode
		defer resp.Body.Close()
		defer io.Copy(io.Discard, resp.Body)
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	if f.statuses == nil {
		f.statuses = map[int]int{}
	}
	f.statuses[status]++
}

func (f *flooder) count(statuses ...int) (sum int) {
	f.mu.Lock()
	defer f.mu.Unlock()

	for _, status := range statuses {
		sum += f.statuses[status]
	}
	return sum
}

// TestAFloodingTokenStarvesNobody sends all that a token and a stranger can to a daemon with a memory limit, while
// another token works.
func TestAFloodingTokenStarvesNobody(t *testing.T) {
	const memoryLimit, requests, silentConnections = 768 << 20, 300, 1500

	tl := e2e.NewLab(t, 1)
	pid, err := tl.DaemonPID(1)
	tl.Check(err)
	tl.Check(unix.Prlimit(pid, unix.RLIMIT_DATA, &unix.Rlimit{Cur: memoryLimit, Max: memoryLimit}, nil))
	tl.CreateSwarm(1, 1)
	other := tl.CreateToken(1, "other", "operator:shop")

	// Three bytes of the first become a struct each, and the second is as long as a body may be.
	objects := e2e.ServiceJSON(`,"Mounts":[`+e2e.RepeatJSON(140_000, "{}")+"]", "", "")
	text := e2e.ServiceJSON(`,"Env":["A=`+strings.Repeat("x", 4_000_000)+`"]`, "", "")
	for i, flood := range []struct {
		name, method, path, body string
		http2                    bool
	}{
		{"streams", "GET", "/events", "", false},
		{"objects", "POST", "/services/create", objects, false},
		{"text", "POST", "/services/create", text, false},
		{"text by HTTP/2", "POST", "/services/create", text, true},
	} {
		token, f := tl.CreateToken(1, fmt.Sprint("flood", i), "operator:shop"), newFlooder(tl, 1, flood.http2)
		ctx, cancel := context.WithCancel(t.Context())
		var senders sync.WaitGroup
		for range requests {
			senders.Go(func() { f.send(ctx, token, flood.method, flood.path, flood.body) })
		}

		tl.WaitFor(2*time.Minute, "the flood is under way", func(context.Context) error {
			if n := f.count(http.StatusOK, http.StatusBadRequest, http.StatusForbidden); n < requests/6 {
				return fmt.Errorf("only %d requests of the %s were answered", n, flood.name)
			}
			return nil
		})
		wantServed(tl, other, flood.name)

		cancel()
		senders.Wait()
		t.Logf("%s: statuses %v, peak memory %d MB", flood.name, f.statuses, tl.DaemonMemory(1, "VmHWM")>>10)
	}

	// They come from the node's own address, as a stranger's do from theirs.
	for range silentConnections {
		conn, err := lab.Dial(t.Context(), tl.Host(1).Namespace, "tcp", tl.ListenerAddress(1))
		tl.Check(err)
		defer conn.Close()
	}
	wantServed(tl, other, "silent connections")
}

// wantServed lists the services of node 1 with the token.
func wantServed(tl *e2e.TestLab, token, during string) {
	tl.T.Helper()
	began := time.Now()
	if out, err := tl.CommandWithToken(tl.T.Context(), 1, token, "service", "ls").CombinedOutput(); err != nil {
		tl.T.Fatalf("during the %s: %v: %s", during, err, out)
	}
	tl.T.Logf("during the %s, another token was served in %s", during, time.Since(began))
}

// startUntilMark starts a command, and waits until a line of its output ends in the mark.
func startUntilMark(tl *e2e.TestLab, cmd *exec.Cmd, mark string) {
	tl.T.Helper()
	output, err := cmd.StdoutPipe()
	tl.Check(err)
	cmd.Stderr = cmd.Stdout
	tl.Check(cmd.Start())

	var seen []string
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if strings.HasSuffix(lines.Text(), mark) {
			return
		}
		seen = append(seen, lines.Text())
	}
	tl.T.Fatalf("%s ended without %q:\n%s", cmd, mark, strings.Join(seen, "\n"))
}
