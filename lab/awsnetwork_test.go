package lab_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/awstest"
)

// vpcLab is an [awsLab] with the template's security groups and load balancer, whose machines run sshd. Host 1 is a
// manager, and host 3 a worker. The load balancer has the address of host 2.
type vpcLab struct {
	awsLab
	network *awstest.Network
	user    laptop
}

func newVPCLab(t *testing.T, hosts int) vpcLab {
	v := vpcLab{awsLab: newAWSLab(t, hosts)}
	v.network = v.account.StartNetwork(v.Lab)

	laptop{v.testLab}.run("rm shoal && ln -s bucket machines")
	v.user = v.bootSSH(0)
	v.imageScript = fmt.Sprintf("SSHD=%q KEY=%q\n%s\n",
		filepath.Join(v.Root, "bin", "sshd"), filepath.Join(laptopDir(v.Lab), "key"), sshdScript)

	v.launch("manager", 1)
	v.launch("worker", 3)
	v.awaitNodes([]int{1}, 3)
	v.awaitInService(1, 3)
	v.awaitOutput(1, "Load Balancer: "+awstest.BalancerHost, "info")
	return v
}

func (v vpcLab) awaitHealthy(port int, hosts ...int) {
	v.t.Helper()
	v.await(fmt.Sprint("the healthy targets of port ", port, " are ", hosts), func() error {
		if got := v.network.HealthyHosts(port); !slices.Equal(got, hosts) {
			return fmt.Errorf("they are %v", got)
		}
		return nil
	})
}

// awaitAnswers waits until four requests in a row are all answered, or all not. That many reach every target.
func (v vpcLab) awaitAnswers(from, to string, port int, want bool) {
	v.t.Helper()
	request := fmt.Sprintf("curl -si -m 2 --interface %s %s:%d", from, to, port)
	v.await(fmt.Sprintf("%q is answered: %t", request, want), func() error {
		for range 4 {
			if out, err := v.user.command(v.t.Context(), request).Output(); (len(out) > 0) != want {
				return fmt.Errorf("got %q, %v", out, err)
			}
		}
		return nil
	})
}

func TestAWSAllowlists(t *testing.T) {
	v := newVPCLab(t, 3)
	const from = "--from=" + lab.ClientAddr
	v.shoal(1, "service", "create", "-q", "--name=web", "--constraint=node.role==worker", "-p8080:80",
		"-p", "mode=host,published=8081,target=80", "--label=shoal.publish.from="+lab.ClientAddr, "hello:1")
	v.shoal(1, "edge", "enable", from, "--email=admin@example.test", "--ca=https://"+lab.Authority+"/dir")
	v.shoal(1, "console", "serve", from, "--host=console.example.test")

	targets := map[int][]int{80: {1}, 8443: {1}, 8080: {1, 3}, 8081: {3}}
	for port, hosts := range targets {
		v.awaitHealthy(port, hosts...)
		v.awaitAnswers(lab.ClientAddr, awstest.BalancerAddr, port, true)
		v.awaitAnswers(awstest.StrangerAddr, awstest.BalancerAddr, port, false)
	}

	// The security group keeps even a listed client from going around the load balancer.
	v.awaitAnswers(lab.ClientAddr, v.Host(1).Addr, 8080, false)

	// Now clients arrive from the same address as the health checks.
	v.account.Edit(func(s *awstest.State) {
		for _, g := range s.TargetGroups {
			g.Attributes["preserve_client_ip.enabled"] = "false"
		}
	})
	for port, hosts := range targets {
		v.awaitAnswers(lab.ClientAddr, awstest.BalancerAddr, port, false)
		v.awaitHealthy(port, hosts...)
	}

	v.must(v.Kill(t.Context(), 3))
	v.awaitHealthy(8081)
}

// TestAWSTutorial follows the tutorial from a laptop. Where the tutorial loses its server, the test loses the whole
// CloudFormation stack, and restores on a new one.
func TestAWSTutorial(t *testing.T) {
	v := newVPCLab(t, 5)
	page, err := os.ReadFile("../docs/tutorial.md")
	v.must(err)
	steps, err := parsePage(string(page))
	v.must(err)

	session := newPageSession(t, v.Lab)
	session.dir = t.TempDir()
	v.must(os.CopyFS(session.dir, os.DirFS("../examples/guestbook")))

	isLost, isRestored := false, false
	for _, step := range steps {
		step = adaptToAWS(step)
		switch {
		case strings.HasPrefix(step.command, "shoal swarm init"):
			step.command = "shoal up admin@" + v.Host(1).Addr
			step.lines = []string{"…", "The swarm has 1 manager and 1 worker.…", "…"}
		case step.command == "shoal node ls":
			step.lines = append(step.lines, "… node3 Ready Active …")
		case strings.HasPrefix(step.command, "shoal swarm leave"):
			isLost = true
			continue
		case strings.HasPrefix(step.command, "shoal swarm restore"):
			step = v.replaceStack(session, step)
			isLost, isRestored = false, true
		case isLost:
			continue
		case strings.HasPrefix(step.command, "shoal volume rm"): // it acts on one node, and either may have the volume
			step.command = "for node in $(shoal node ls --format '{{.Hostname}}'); do shoal --node $node" +
				strings.TrimPrefix(step.command, "shoal") + "; done 2>&1 | grep -v 'no such volume'"
		}

		t.Logf("line %d: %s", step.line, step.command)
		if err := session.follow(t.Context(), step); err != nil {
			t.Error(err) // often only the output differs, so the later steps still tell something
		}
	}

	if !isRestored {
		t.Fatal("the tutorial has no restore any more")
	}
	v.awaitNodes([]int{4}, 5)
}

// adaptToAWS returns a step that runs on the laptop, reaches the site through the load balancer, and allows any node.
func adaptToAWS(step pageStep) pageStep {
	const server = "198.18.0.1"
	input := strings.NewReplacer(server, awstest.BalancerAddr)
	output := strings.NewReplacer("A "+server, "CNAME "+awstest.BalancerHost, server, awstest.BalancerHost, "node1", "…")
	if step.file != "" {
		output = input
	}

	step.host, step.command = 0, input.Replace(step.command)
	for i, line := range step.lines {
		step.lines[i] = output.Replace(line)
	}
	return step
}

// replaceStack destroys the stack, creates one with Restore=true, and returns the step that restores the swarm on it.
func (v vpcLab) replaceStack(session *pageSession, restore pageStep) pageStep {
	const up = "shoal up --yes --restore $PWD-backups --password-file $PWD-password.txt"
	for _, command := range []string{restore.command, up + " admin@" + v.Host(1).Addr} {
		refusal := pageStep{command: command, lines: []string{"…", "…Restore=true…", "…"}}
		if err := session.follow(v.t.Context(), refusal); err != nil {
			v.t.Errorf("%s: %v", command, err)
		}
	}

	v.waitSaved(1)
	v.destroy(1, 3)
	v.account.Reset()
	v.account.DeployForRestore()
	v.launch("manager", 4)
	v.launch("worker", 5)
	v.awaitInService(4, 5)
	v.awaitOutput(4, "shoal up --restore", "info", "--format", "{{.Warnings}}")

	// The worker comes first: the Auto Scaling groups decide the roles, and not the order.
	restore.command = up + " admin@" + v.Host(5).Addr + " admin@" + v.Host(4).Addr
	restore.lines = slices.Insert(restore.lines, 0, "…")
	return restore
}
