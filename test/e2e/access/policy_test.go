package access_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal.dev/shoal/test/e2e"
)

// TestAPolicyBindsAnOperator builds and runs a stack with a token, where the manager would be the builder.
func TestAPolicyBindsAnOperator(t *testing.T) {
	const (
		dockerfile = "FROM busybox\nRUN touch /built\nSTOPSIGNAL SIGKILL"
		keys       = "build: ., command: sleep 600, pre_start: [{command: 'true'}]"
	)
	b := &buildingLab{e2e.NewLab(t, 2), map[string]string{}}
	b.CreateSwarm(2, 1)
	b.tokens["shop"] = b.CreateToken(1, "shop", "operator:shop")
	b.CLI(1, "policy", "set", "shop*", "--default-memory", "32M", "--total-memory", "96M",
		"--constraint", "node.role==worker", "--egress", "none")

	connecting := "FROM busybox\nRUN nc -w 2 " + b.Host(1).Addr + " 8443 </dev/null"
	b.wantDeploy("shop", connecting, buildOnly, "exit code 1")
	b.tokens["shop2"] = b.CreateToken(1, "boss", "admin")
	b.wantDeploy("shop2", connecting, buildOnly, "exit code 1")
	b.wantDeploy("shop2", "FROM busybox\nADD https://"+b.ListenerAddress(1)+"/ /page", buildOnly, "bypass")
	b.CLI(1, "policy", "set", "shop*", "--egress", b.ListenerAddress(1))
	b.wantDeploy("shop", connecting, buildOnly, "")

	b.wantDeploy("shop", dockerfile, keys, "")
	b.wantDeploy("shop", dockerfile, keys+", deploy: {replicas: 3}", "exceeds the memory of policy shop*")

	activity := b.CLI(1, "console", "activity")
	for _, want := range []string{"shop/web: on node2", "create policy shop*: default-memory 32MiB"} {
		if !strings.Contains(activity, want) {
			t.Errorf("the activity lacks %q:\n%s", want, activity)
		}
	}

	out := b.wantDeploy("shop", dockerfile, keys, "")
	if after := b.CLI(1, "console", "activity"); after != activity {
		t.Errorf("the same file changed something:\n%s\n%s", out, after)
	}

	for _, command := range []string{
		"service run shop_web dd if=/dev/zero of=/dev/null count=1 bs=",
		"debug shop_web.1 dd if=/dev/zero of=/dev/null count=1 bs=",
	} {
		for size, want := range map[string]int{"4M": 0, "48M": 137} {
			cmd := b.CommandWithToken(t.Context(), 1, b.tokens["shop"], strings.Fields(command+size)...)
			if out, err := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != want {
				t.Errorf("%s%s: got %v and %s, want the exit code %d", command, size, err, out, want)
			}
		}
	}

	b.mountHostPathsAsOperator()
}

// mountHostPathsAsOperator deploys the time zone and granted paths with the token of shop, whose policy is shop*.
func (b *buildingLab) mountHostPathsAsOperator() {
	dir, err := filepath.EvalSymlinks(b.T.TempDir())
	b.Check(err)
	b.Check(os.WriteFile(dir+"/file", []byte("granted"), 0o644))
	b.Check(os.Symlink(dir+"/data", dir+"/link"))

	const timeZone = "'/etc/localtime:/etc/localtime:ro', '/etc/timezone:/etc/timezone:ro,z'"
	deploy := func(volumes, failure string) {
		b.T.Helper()
		keys := "image: busybox, command: sleep 600, stop_signal: SIGKILL, volumes: [" + volumes + "]"
		b.wantDeploy("shop", "", keys, failure)
	}
	wantOutput := func(want string, args ...string) {
		b.T.Helper()
		out, _ := b.CommandWithToken(b.T.Context(), 1, b.tokens["shop"], args...).CombinedOutput()
		if !strings.Contains(string(out), want) {
			b.T.Errorf("%q: got %q, want %q", args, out, want)
		}
	}

	deploy(timeZone, "")
	wantOutput("TZif", "exec", "shop_web.1", "head", "-c4", "/etc/localtime")

	volumes := fmt.Sprintf("%s, '%s/data:/data', '%[2]s/file:/file:ro'", timeZone, dir)
	grants := fmt.Sprintf("%s/data:rw,%[1]s/file:ro", dir)
	deploy(volumes, `shoal policy set "shop*" --host-paths `+grants)
	b.CLI(1, "policy", "set", "shop*", "--host-paths", grants+","+dir+"/link:ro")
	deploy(volumes, "")

	const showFlags = `grep -E ' /(data|file) ' /proc/self/mountinfo | cut -d' ' -f5,6 | cut -d, -f1-3 | sort`
	const flags = "/data rw,nosuid,nodev\n/file ro,nosuid,nodev\n"
	wantOutput(flags, "exec", "shop_web.1", "sh", "-c", "cp /file /data/copy && "+showFlags)
	wantOutput(flags, "service", "run", "shop_web", "sh", "-c", showFlags)
	if got, err := os.ReadFile(dir + "/data/copy"); string(got) != "granted" {
		b.T.Errorf("the host's folder has %q (%v), want the task's copy", got, err)
	}

	deploy(fmt.Sprintf("%s, '%s/link:/link:ro'", volumes, dir), "is a symbolic link")

	b.CLI(1, "policy", "set", "shop*", "--host-paths", "none")
	wantOutput("needs an admin", "exec", "shop_web.1", "true")
	if got := b.CLI(1, "exec", "shop_web.1", "cat", "/data/copy"); got != "granted" {
		b.T.Errorf("after the withdrawal the task reads %q, want its copy", got)
	}
}
