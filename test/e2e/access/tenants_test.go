package access_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

const tenantNodes = 3

// tenant is an operator with a token, a policy and a copy of an example.
type tenant struct {
	*e2e.TestLab
	stack, dir, token string
}

// TestTwoTenants has two operators deploy the examples onto the same nodes, behind ufw.
func TestTwoTenants(t *testing.T) {
	tl := e2e.NewLab(t, tenantNodes)
	tl.NeedSoftware()
	for n := 1; n <= tenantNodes; n++ {
		tl.EnableUfw(n)("allow 80,443,8443/tcp")
		tl.ReloadWith(n, "firewall", "manage")
	}

	tl.CreateSwarm(tenantNodes, tenantNodes)
	edge := tl.EnableEdge(1)
	cafe, wordpress := newTenant(tl, "cafe", "guestbook", e2e.CafeSite),
		newTenant(tl, "blog", "wordpress", e2e.EdgeSite)
	cafe.operate("deploy")
	wordpress.operate("stack deploy --wait -c compose.yaml blog")

	admin := &e2e.Blog{EdgeLab: edge, WorkDir: wordpress.dir, Via: 1}
	admin.SetUpBackups()
	writer := e2e.StartAuthor(edge)
	writer.WaitForPosts()
	signGuestbook(edge)

	wordpress.operate("stack deploy --wait -c compose.yaml blog") // leaves the admin's settings
	admin.BackUp("blog_dump")

	// With a task of each on every node, both meet the other's database on their own node and on others.
	for _, te := range []tenant{cafe, wordpress} {
		te.operate(te.createCommand("probe") + "--mode global --limit-memory 32M --update-monitor 1ms hello:1")
	}
	cafe.wantDatabaseClosedTo(wordpress, "5432")
	wordpress.wantDatabaseClosedTo(cafe, "3306")

	const listBlog = "stack ps --quiet blog"
	before := wordpress.operate(listBlog)
	cafe.eatMemory()
	writer.WaitForPosts()
	writer.CheckUpload()
	if after := wordpress.operate(listBlog); after != before {
		t.Errorf("got the blog's tasks %q, want them as before: %q", after, before)
	}
}

func newTenant(tl *e2e.TestLab, stack, example, site string) tenant {
	tl.CLI(1, "policy", "set", stack, "--default-memory", "512M", "--total-memory", "3.5G", "--hosts", site)
	te := tenant{tl, stack, tl.T.TempDir(), tl.CreateToken(1, stack, "operator:"+stack)}

	tl.Check(os.CopyFS(te.dir, os.DirFS(filepath.Join(tl.Root, "examples", example))))
	files := map[string]string{".env": "SITE=" + site, "db_password.txt": stack, "db_root_password.txt": "root"}
	for name, text := range files {
		tl.Check(os.WriteFile(filepath.Join(te.dir, name), []byte(text+"\n"), 0o600))
	}

	return te
}

func (te tenant) tryToOperate(command string) (string, error) {
	ctx, cancel := context.WithTimeout(te.T.Context(), 5*time.Minute)
	defer cancel()

	cmd := te.CommandWithToken(ctx, 2, te.token, strings.Fields(command)...)
	cmd.Dir = te.dir
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (te tenant) operate(command string) string {
	te.T.Helper()
	out, err := te.tryToOperate(command)
	if err != nil {
		te.T.Fatalf("as the operator of %s, shoal %s: %v\n%s", te.stack, command, err, out)
	}
	return out
}

// createCommand returns the beginning of a command that adds a service to the stack.
func (te tenant) createCommand(name string) string {
	return fmt.Sprintf("service create --quiet --name %[1]s_%[2]s --network %[1]s_default "+
		"--label com.docker.stack.namespace=%[1]s ", te.stack, name)
}

// signGuestbook writes an entry through each node's edge and published port.
func signGuestbook(el e2e.EdgeLab) {
	for n := 1; n <= tenantNodes; n++ {
		addr := el.Host(n).Addr
		for site, client := range map[string]*http.Client{
			"https://" + e2e.CafeSite:  {Transport: el.TransportTo(addr), Timeout: 10 * time.Second},
			"http://" + addr + ":8080": lab.HTTPClient(lab.ClientNamespace, 10*time.Second),
		} {
			el.WaitFor(2*time.Minute, site+" takes an entry", func(context.Context) error {
				resp, err := client.PostForm(site, url.Values{"text": {addr}})
				if err != nil {
					return err
				}
				defer resp.Body.Close()

				if page, _ := io.ReadAll(resp.Body); !strings.Contains(string(page), addr) {
					return fmt.Errorf("%s: %s", resp.Status, page)
				}
				return nil
			})
		}
	}
}

// listNamespaces returns the network namespaces of the containers whose names have a prefix after the stack's, by name.
func (te tenant) listNamespaces(prefix string) map[string]string {
	files := map[string]string{}
	for n := 1; n <= tenantNodes; n++ {
		names := te.CLI(n, "ps", "--format", "{{.Names}}", "--filter", "name="+te.stack+"_"+prefix)
		for name := range strings.FieldsSeq(names) {
			files[name] = te.CLI(n, "container", "inspect", "--format", "/proc/{{.State.Pid}}/ns/net", name)
		}
	}
	return files
}

// wantDatabaseClosedTo tries each address that the kernel lists for the database, from every task of both tenants.
func (te tenant) wantDatabaseClosedTo(other tenant, port string) {
	var addrs []net.Addr
	for _, file := range te.listNamespaces("db") {
		te.Check(lab.Within(file, func() (err error) {
			addrs, err = net.InterfaceAddrs()
			return err
		}))
	}

	for name, file := range te.listNamespaces("") {
		if len(listAnswering(file, addrs, port)) == 0 {
			te.T.Errorf("%s reaches its own database at none of %v", name, addrs)
		}
	}
	for name, file := range other.listNamespaces("") {
		if got := listAnswering(file, addrs, port); len(got) > 0 {
			te.T.Errorf("%s reaches the database of %s at %v, want nowhere", name, te.stack, got)
		}
	}
}

// listAnswering returns the addresses at which a port accepts a connection from a namespace.
func listAnswering(namespace string, addrs []net.Addr, port string) (answering []string) {
	var mu sync.Mutex
	var wg sync.WaitGroup
	try := func(host string) {
		_ = lab.Within(namespace, func() error { // the open twin shows a failure
			conn, err := net.DialTimeout("tcp", net.JoinHostPort(host, port), 2*time.Second)
			if err != nil {
				return err
			}

			mu.Lock()
			defer mu.Unlock()
			answering = append(answering, host)
			return conn.Close()
		})
	}

	var links []net.Interface
	_ = lab.Within(namespace, func() (err error) { // likewise
		links, err = net.Interfaces()
		return err
	})

	for _, a := range addrs {
		addr := netip.MustParsePrefix(a.String()).Addr()
		if !addr.IsLinkLocalUnicast() {
			wg.Go(func() { try(addr.String()) })
			continue
		}

		for _, link := range links {
			wg.Go(func() { try(fmt.Sprintf("%s%%%d", addr, link.Index)) })
		}
	}

	wg.Wait()
	return answering
}

// eatMemory spends the rest of the quota on a task for each node that grows until it is killed, again and again.
func (te tenant) eatMemory() {
	te.operate("service rm " + te.stack + "_probe")
	te.WaitFor(time.Minute, "the probes' memory is free", func(context.Context) error {
		out, err := te.tryToOperate(te.createCommand("hog") + "--detach --replicas 3 --replicas-max-per-node 1 " +
			"--restart-delay 1s busybox dd if=/dev/zero of=/dev/null bs=2000M")
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})

	out, err := te.tryToOperate(te.createCommand("more") + "--detach --limit-memory 32M hello:1")
	if err == nil || !strings.Contains(out, "3.5GiB") {
		te.T.Errorf("got %v and %s, want a refusal that names the quota", err, out)
	}

	te.WaitFor(2*time.Minute, "each node has killed a hog", func(context.Context) error {
		for n := 1; n <= tenantNodes; n++ {
			ends := te.operate(fmt.Sprintf("service ps --no-trunc --filter node=node%d %s_hog", n, te.stack))
			if !strings.Contains(ends, "OOM killed") {
				return fmt.Errorf("on node%d: %s", n, ends)
			}
		}
		return nil
	})
}
