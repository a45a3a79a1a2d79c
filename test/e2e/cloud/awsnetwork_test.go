package cloud_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/awstest"
	"shoal.dev/shoal/test/e2e"
)

// vpcLab is an [e2e.AWSLab] with the template's security groups and load balancer, whose machines run sshd. Host 1 is a
// manager, and host 3 a worker. The load balancer has the address of host 2.
type vpcLab struct {
	e2e.AWSLab
	network *awstest.Network
	user    e2e.Laptop
}

func newVPCLab(t *testing.T, hosts int) vpcLab {
	v := vpcLab{AWSLab: e2e.NewAWSLab(t, hosts)}
	v.network = v.Account.StartNetwork(v.Lab)

	e2e.Laptop{TestLab: v.TestLab}.Run("rm shoal && ln -s bucket machines")
	v.user = v.BootSSH(0)
	v.ImageScript = fmt.Sprintf("SSHD=%q KEY=%q\n%s\n",
		filepath.Join(v.Root, "bin", "sshd"), filepath.Join(e2e.LaptopDir(v.Lab), "key"), e2e.SSHDScript)

	launch(v.AWSLab, "manager", 1)
	launch(v.AWSLab, "worker", 3)
	v.AwaitNodes([]int{1}, 3)
	awaitInService(v.AWSLab, 1, 3)
	awaitOutput(v.AWSLab, 1, "Load Balancer: "+awstest.BalancerHost, "info")
	return v
}

func (v vpcLab) awaitHealthy(port int, hosts ...int) {
	v.T.Helper()
	v.Await(fmt.Sprint("the healthy targets of port ", port, " are ", hosts), func() error {
		if got := v.network.HealthyHosts(port); !slices.Equal(got, hosts) {
			return fmt.Errorf("they are %v", got)
		}
		return nil
	})
}

// awaitAnswers waits until four requests in a row are all answered, or all not. That many reach every target.
func (v vpcLab) awaitAnswers(from, to string, port int, want bool) {
	v.T.Helper()
	request := fmt.Sprintf("curl -si -m 2 --interface %s %s:%d", from, to, port)
	v.Await(fmt.Sprintf("%q is answered: %t", request, want), func() error {
		for range 4 {
			if out, err := v.user.ShellCommand(v.T.Context(), request).Output(); (len(out) > 0) != want {
				return fmt.Errorf("got %q, %v", out, err)
			}
		}
		return nil
	})
}

func TestAWSAllowlists(t *testing.T) {
	v := newVPCLab(t, 3)
	const from = "--from=" + lab.ClientAddr
	v.CLI(1, "service", "create", "-q", "--name=web", "--constraint=node.role==worker", "-p8080:80",
		"-p", "mode=host,published=8081,target=80", "--label=shoal.publish.from="+lab.ClientAddr, "hello:1")
	v.CLI(1, "edge", "enable", from, "--email=admin@example.test", "--ca=https://"+lab.Authority+"/dir")
	v.CLI(1, "console", "serve", from, "--host=console.example.test")

	targets := map[int][]int{80: {1}, 8443: {1}, 8080: {1, 3}, 8081: {3}}
	for port, hosts := range targets {
		v.awaitHealthy(port, hosts...)
		v.awaitAnswers(lab.ClientAddr, awstest.BalancerAddr, port, true)
		v.awaitAnswers(awstest.StrangerAddr, awstest.BalancerAddr, port, false)
	}

	// The security group keeps even a listed client from going around the load balancer.
	v.awaitAnswers(lab.ClientAddr, v.Host(1).Addr, 8080, false)

	// Now clients arrive from the same address as the health checks.
	v.Account.Edit(func(s *awstest.State) {
		for _, g := range s.TargetGroups {
			g.Attributes["preserve_client_ip.enabled"] = "false"
		}
	})
	for port, hosts := range targets {
		v.awaitAnswers(lab.ClientAddr, awstest.BalancerAddr, port, false)
		v.awaitHealthy(port, hosts...)
	}

	v.Must(v.Kill(t.Context(), 3))
	v.awaitHealthy(8081)
}

// TestAWSTutorial follows the tutorial from a laptop. Where the tutorial loses its server, the test loses the whole
// CloudFormation stack, and restores on a new one.
func TestAWSTutorial(t *testing.T) {
	v := newVPCLab(t, 5)
	page, err := os.ReadFile("../../../docs/tutorial.md")
	v.Must(err)
	steps, err := e2e.ParsePage(string(page))
	v.Must(err)

	session := e2e.NewPageSession(t, v.Lab)
	session.Dir = t.TempDir()
	v.Must(os.CopyFS(session.Dir, os.DirFS("../../../examples/guestbook")))

	isLost, isRestored := false, false
	for _, step := range steps {
		step = adaptToAWS(step)
		switch {
		case strings.HasPrefix(step.Command, "shoal swarm init"):
			step.Command = "shoal up admin@" + v.Host(1).Addr
			step.Lines = []string{"…", "The swarm has 1 manager and 1 worker.…", "…"}
		case step.Command == "shoal node ls":
			step.Lines = append(step.Lines, "… node3 Ready Active …")
		case strings.HasPrefix(step.Command, "shoal swarm leave"):
			isLost = true
			continue
		case strings.HasPrefix(step.Command, "shoal swarm restore"):
			step = v.replaceStack(session, step)
			isLost, isRestored = false, true
		case isLost:
			continue
		case strings.HasPrefix(step.Command, "shoal volume rm"): // it acts on one node, and either may have the volume
			step.Command = "for node in $(shoal node ls --format '{{.Hostname}}'); do shoal --node $node" +
				strings.TrimPrefix(step.Command, "shoal") + "; done 2>&1 | grep -v 'no such volume'"
		}

		t.Logf("line %d: %s", step.Line, step.Command)
		if err := session.Follow(t.Context(), step); err != nil {
			t.Error(err) // often only the output differs, so the later steps still tell something
		}
	}

	if !isRestored {
		t.Fatal("the tutorial has no restore any more")
	}
	v.AwaitNodes([]int{4}, 5)
}

// adaptToAWS returns a step that runs on the laptop, reaches the site through the load balancer, and allows any node.
func adaptToAWS(step e2e.PageStep) e2e.PageStep {
	const server = "198.18.0.1"
	input := strings.NewReplacer(server, awstest.BalancerAddr)
	output := strings.NewReplacer("A "+server, "CNAME "+awstest.BalancerHost, server, awstest.BalancerHost, "node1",
		"…")
	if step.File != "" {
		output = input
	}

	step.Host, step.Command = 0, input.Replace(step.Command)
	for i, line := range step.Lines {
		step.Lines[i] = output.Replace(line)
	}
	return step
}

// replaceStack destroys the stack, creates one with Restore=true, and returns the step that restores the swarm on it.
func (v vpcLab) replaceStack(session *e2e.PageSession, restore e2e.PageStep) e2e.PageStep {
	const up = "shoal up --yes --restore $PWD-backups --password-file $PWD-password.txt"
	for _, command := range []string{restore.Command, up + " admin@" + v.Host(1).Addr} {
		refusal := e2e.PageStep{Command: command, Lines: []string{"…", "…Restore=true…", "…"}}
		if err := session.Follow(v.T.Context(), refusal); err != nil {
			v.T.Errorf("%s: %v", command, err)
		}
	}

	v.WaitSaved(1)
	destroy(v.AWSLab, 1, 3)
	v.Account.Reset()
	v.Account.DeployForRestore()
	launch(v.AWSLab, "manager", 4)
	launch(v.AWSLab, "worker", 5)
	awaitInService(v.AWSLab, 4, 5)
	awaitOutput(v.AWSLab, 4, "shoal up --restore", "info", "--format", "{{.Warnings}}")

	// The worker comes first: the Auto Scaling groups decide the roles, and not the order.
	restore.Command = up + " admin@" + v.Host(5).Addr + " admin@" + v.Host(4).Addr
	restore.Lines = slices.Insert(restore.Lines, 0, "…")
	return restore
}
