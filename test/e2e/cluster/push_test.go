package cluster_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
)

// pusher runs clients outside the swarm, with an operator's token.
type pusher struct {
	*e2e.TestLab
	dir, token string
}

// try runs a shell command in p.dir, with the Docker host n. $TOKEN is set, and certs/ca.crt is the listener's CA.
func (p pusher) try(n int, script string) (string, error) {
	cmd := p.Command(p.T.Context(), 0, "sh", "-ec", "cd "+p.dir+"; "+script)
	bin := filepath.Join(p.Root, "bin")
	cmd.Env = append(os.Environ(), "TOKEN="+p.token, "DOCKER_CONFIG="+p.dir, "DOCKER_HOST=unix://"+p.Host(n).Socket,
		"PATH="+bin+":"+filepath.Join(bin, "clients")+":"+os.Getenv("PATH"))
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", script, err, out)
	}
	return strings.TrimSpace(string(out)), err
}

func (p pusher) run(n int, format string, args ...any) string {
	p.T.Helper()
	out, err := p.try(n, fmt.Sprintf(format, args...))
	p.Check(err)
	return out
}

// allowPushes lets the daemon of host n push to a listener. Its certs.d would be the machine's.
func (p pusher) allowPushes(n int, listener string) {
	config, err := os.ReadFile(p.Host(n).Config)
	p.Check(err)

	const key = `"insecure-registries": [`
	p.Check(os.WriteFile(p.Host(n).Config, bytes.Replace(config, []byte(key), []byte(key+`"`+listener+`",`), 1), 0o600))
	p.Check(p.StopDaemon(p.T.Context(), n))
	p.Check(p.Start(p.T.Context(), n))
}

// findHome returns the manager that has an open upload.
func (p pusher) findHome() int {
	for n := 1; n <= 3; n++ {
		if open, _ := filepath.Glob(filepath.Join(p.Host(n).Data, "engine/*/*content*/ingest/*")); len(open) > 0 {
			return n
		}
	}

	p.T.Fatal("no manager has an open upload")
	return 0
}

func TestPush(t *testing.T) {
	need.Programs(t, "skopeo", "curl", "../../../bin/clients/docker", "../../../bin/clients/docker-buildx")
	tl := e2e.NewLab(t, 4)
	tl.CreateSwarm(3, 3)
	p := pusher{tl, t.TempDir(), tl.CreateToken(1, "ci", "operator:shop")}
	p.run(1, "mkdir certs app; shoal console ca >certs/ca.crt")

	// The stock client and buildx push from a host outside the swarm.
	const builder = 4
	web := p.ListenerAddress(2) + "/shop/web"
	p.allowPushes(builder, p.ListenerAddress(2))
	p.run(builder, "echo $TOKEN | docker login %s -u ci --password-stdin", p.ListenerAddress(2))
	p.run(builder, `printf 'FROM %s/busybox\nCOPY version /\nSTOPSIGNAL SIGKILL\nCMD ["sleep", "1d"]' >app/Dockerfile`,
		lab.Registry)
	p.run(1, `echo '{services: {web: {image: "%s:1", deploy: {mode: global}}}}' >compose.yaml`, web)

	const deploy = "env -u DOCKER_HOST SHOAL_TOKEN=$TOKEN shoal deploy -p shop --detach"
	p.run(builder, "echo first >app/version; docker-buildx build --platform linux/amd64,linux/arm64 "+
		"--provenance mode=max --push -t %s:1 app; %s", web, deploy)
	tl.WaitRunning(1, "shop_web", 3, time.Minute)

	// skopeo copies all of it out and in, through other managers.
	const skopeo = "skopeo --insecure-policy copy --all --preserve-digests --digestfile digest " +
		"--src-cert-dir certs --src-creds ci:$TOKEN --dest-cert-dir certs --dest-creds ci:$TOKEN"
	p.run(1, "%s docker://%s/shop/web:1 dir:out", skopeo, p.ListenerAddress(1))
	p.run(1, "%s dir:out docker://%s/shop/copy:1", skopeo, p.ListenerAddress(3))
	const imageFormat = "{{.Spec.TaskTemplate.ContainerSpec.Image}}"
	first := "swarm.alt/shop/web:1@" + p.run(1, "cat digest")
	tl.WaitOutput(1, first, "service", "inspect", "--format", imageFormat, "shop_web")

	// The same tag is pushed again, without its base, and deployed again.
	out := p.run(builder, "echo second >app/version; docker-buildx build -t %s:1 app; docker push %[1]s:1", web)
	if !strings.Contains(out, "Layer already exists") {
		t.Errorf("the base was sent again:\n%s", out)
	}
	// This deploy waits, because the service changes only after the nodes have fetched the new image.
	out = p.run(1, "%s=false; shoal service inspect -f '%s' shop_web", deploy, imageFormat)
	if strings.Contains(out, first) {
		t.Errorf("after the second push:\n%s", out)
	}

	// A service that follows the tag has rejected its digest, and a deploy does not bring that back.
	p.run(1, "shoal service update -d --label-add shoal.image.check=24h --image %s shop_web", first)
	p.run(1, "shoal service update -d --image swarm.alt/shop/web:1 shop_web; shoal service rollback -d shop_web")
	out = p.run(1, "%s; shoal service inspect -f '%s' shop_web", deploy, imageFormat)
	if !strings.Contains(out, "shop_web keeps its image") || !strings.HasSuffix(out, first) {
		t.Errorf("after a rollback: got %s, want a warning and %s", out, first)
	}

	p.run(1, "%s dir:out docker://%s/shop/copy:2", skopeo, p.ListenerAddress(3))
	for _, tag := range []string{"swarm.alt/shop/copy:1", "swarm.alt/shop/copy:2"} {
		if out := p.run(1, "shoal image ls --swarm"); !strings.Contains(out, tag) {
			t.Errorf("got the images\n%s\nwant %s", out, tag)
		}
	}

	// The stack's home dies during an upload.
	p.run(1, "curl -fsS --cacert certs/ca.crt -u ci:$TOKEN -X POST https://%s/v2/shop/web/blobs/uploads/",
		p.ListenerAddress(1))
	home := p.findHome()
	other := home%3 + 1
	tl.Check(tl.Kill(t.Context(), home))
	tl.WaitFor(time.Minute, "a push succeeds", func(context.Context) error {
		_, err := p.try(other, fmt.Sprintf("%s --src-tls-verify=false docker://%s/hello:1 docker://%s/shop/hello:1",
			skopeo, lab.Registry, p.ListenerAddress(other)))
		return err
	})

	p.run(other, "%s docker://%s/shop/copy:1 dir:again; diff -r out again", skopeo, p.ListenerAddress(other))
	tl.WaitOutput(other, "tag image swarm.alt/shop/hello:1", "console", "activity", "--stack", "shop")
}
