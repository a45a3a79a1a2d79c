package deploy_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// sameStack has an order, a volume, and a hook that counts its runs there. Its blanks are a release and more volumes.
const sameStack = `services:
  web:
    image: busybox
    command: httpd -f
    environment: [RELEASE=%s]
    depends_on: [db]
    volumes: ["data:/data"]
    pre_start: [{command: sh -c "echo hook >>/data/hooks"}]
    stop_grace_period: 0s
    deploy: {update_config: {monitor: 200ms}}
  db:
    image: busybox
    command: httpd -f
    volumes: [%s]
    stop_grace_period: 0s
    deploy: {update_config: {monitor: 200ms}}
volumes:
  data:
  absent: {external: true}
`

// sameClient sends operations on the stack shop.
type sameClient interface {
	deploy(file string) error
	// operate returns the plan's steps, in the words of the command line.
	operate(command string) (steps []string)
}

// TestEveryClientGetsTheSameResult sends each operation through the command line, the console and Git, as an admin and
// as an operator. Git only deploys, so its user types the other commands.
func TestEveryClientGetsTheSameResult(t *testing.T) {
	fl := e2e.NewFollowLabOf(t, 1, 1)

	var first string
	for i, role := range []string{"admin", "operator:shop"} {
		shell := shellClient{fl, fl.CreateToken(1, fmt.Sprint("token", i), role), t.TempDir()}
		for _, way := range []struct {
			name   string
			client sameClient
		}{
			{"the command line", shell},
			{"the console", signInToConsole(fl, fmt.Sprint("user", i), role)},
			{"Git", gitClient{shell}},
		} {
			t.Log(way.name, "as", role)
			got := playSameStory(fl, way.client)
			if first == "" {
				first = got
				t.Log(got)
			}
			if got != first {
				t.Errorf("%s as %s: got\n%s\nwant\n%s", way.name, role, got, first)
			}
		}
	}
}

// playSameStory takes the stack through its life, and returns the plans and what the containers hold after each step.
func playSameStory(fl e2e.FollowLab, client sameClient) string {
	if err := client.deploy(fmt.Sprintf(sameStack, "one", `"absent:/data"`)); err == nil {
		fl.T.Fatal("got a deploy on a missing external volume, want a refusal")
	}
	waitSameState(fl, "")

	var story strings.Builder
	look := func(step string, plan []string, state string) {
		waitSameState(fl, state)
		fmt.Fprintf(&story, "%s: %s\n", step, strings.Join(plan, ", "))
		if strings.Contains(state, "shop_web 1/1") {
			revisions := fl.InspectShop(1).Revisions
			fmt.Fprintf(&story, "  warnings: %q\n", revisions[len(revisions)-1].Warnings)
			files := fl.CLI(1, "compose", "-p", "shop", "exec", "-T", "web", "sh", "-c",
				"echo $RELEASE $(cat /data/hooks /note 2>/dev/null); echo note >/note")
			fmt.Fprintf(&story, "  web has: %s\n", files)
		}
	}

	fl.Check(client.deploy(fmt.Sprintf(sameStack, "one", "")))
	look("deploy", nil, "shop_db 1/1 0, shop_web 1/1 0, revision 1 live")
	look("restart", client.operate("restart"), "shop_db 1/1 1000000, shop_web 1/1 1000000, revision 1 live")
	look("stop", client.operate("stop"), "shop_db 0/0 1000000, shop_web 0/0 1000000, revision 1 live")
	look("start", client.operate("start"), "shop_db 1/1 1000000, shop_web 1/1 1000000, revision 1 live")

	fl.Check(client.deploy(fmt.Sprintf(sameStack, "two", "")))
	look("deploy", nil, "shop_db 1/1 1000000, shop_web 1/1 1000000, revision 2 live")
	look("rollback", client.operate("rollback"), "shop_db 1/1 1000000, shop_web 1/1 1000000, revision 3 live")

	fl.Check(client.deploy(fmt.Sprintf(sameStack, "three", "")))
	look("deploy", nil, "shop_db 1/1 1000000, shop_web 1/1 1000000, revision 4 live")
	look("restore", client.operate("restore"), "shop_db 1/1 1000000, shop_web 1/1 1000000, revision 5 live")
	look("remove", client.operate("remove"), "")

	// The leader deletes the data, so that the next story begins without it.
	file := filepath.Join(fl.T.TempDir(), "compose.yaml")
	fl.Check(os.WriteFile(file, fmt.Appendf(nil, sameStack, "one", ""), 0o600))
	fl.CLI(1, "compose", "-p", "shop", "-f", file, "down", "--volumes", "--yes")
	if left := fl.CLI(1, "volume", "ls", "--quiet"); strings.Contains(left, "shop_data") {
		fl.T.Fatalf("got the volumes %q, want shop_data deleted", left)
	}
	return story.String()
}

// waitSameState waits until each service has these tasks and this count of forced updates, and no update is under way.
func waitSameState(fl e2e.FollowLab, want string) {
	fl.T.Helper()
	fl.WaitFor(time.Minute, "the state "+want, func(context.Context) error {
		var state []string
		for line := range strings.Lines(fl.CLI(1, "service", "ls", "--format", "{{.Name}} {{.Replicas}}")) {
			forced, err := fl.TryCLI(1, "service", "inspect", strings.Fields(line)[0],
				"--format", "{{.Spec.TaskTemplate.ForceUpdate}}")
			if err != nil {
				return err
			}
			state = append(state, strings.TrimSpace(line)+" "+forced)
		}

		stack := fl.InspectShop(1)
		for _, s := range stack.Services {
			if s.State != "up" {
				return fmt.Errorf("%s is %s", s.Name, s.State)
			}
		}
		if n := len(stack.Revisions); n > 0 {
			state = append(state, fmt.Sprint("revision ", stack.Revisions[n-1].Number, " ", stack.Revisions[n-1].State))
		}

		if got := strings.Join(state, ", "); got != want {
			return fmt.Errorf("got %s", got)
		}
		return nil
	})
}

// shellClient is the command line with a token, in a project's folder.
type shellClient struct {
	e2e.FollowLab
	token, dir string
}

func (c shellClient) run(args ...string) (string, error) {
	cmd := c.CommandWithToken(c.T.Context(), 1, c.token, args...)
	cmd.Dir = c.dir

	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("shoal %s: %w: %s%s", args, err, out, &stderr)
	}
	return string(out), nil
}

func (c shellClient) deploy(file string) error {
	c.Check(os.WriteFile(filepath.Join(c.dir, "compose.yaml"), []byte(file), 0o600))
	_, err := c.run("deploy", "-p", "shop")
	return err
}

func (c shellClient) operate(command string) (steps []string) {
	args := []string{"compose", "-p", "shop", command}
	switch command {
	case "rollback":
		args = []string{"stack", "rollback", "--wait", "shop"}
	case "restore":
		args = []string{"stack", "rollback", "--with-data", "--yes", "--wait", "shop"}
	case "remove":
		args = []string{"compose", "-p", "shop", "down", "--yes"}
	}

	out, err := c.run(args...)
	c.Check(err)
	for line := range strings.Lines(strings.ReplaceAll(out, "\n  ", " ")) { // a long note is wrapped
		isOfGit := strings.HasPrefix(line, "Unfollowing") || strings.Contains(line, "shop_git")
		if args[0] == "compose" && !isOfGit {
			steps = append(steps, strings.TrimSpace(line))
		}
	}
	return steps
}

// gitClient deploys commits for the owner of its token.
type gitClient struct{ shellClient }

func (c gitClient) deploy(file string) error {
	c.Commit("shop", "Release", map[string]string{"compose.yaml": file, "time": time.Now().String()})
	if _, err := c.run("stack", "following", "shop"); err == nil {
		_, err := c.run("stack", "sync", "shop")
		return err
	}

	c.CreateSecret("shop", "shop_git", e2e.GitToken)
	_, err := c.run("stack", "follow", "--safe-policy=false", "--git", c.Url+"shop", "--ca", c.CaFile,
		"--secret", "shop_git", "shop")
	return err
}

// consoleClient sends the requests of the console's page, as a user who has signed in.
type consoleClient struct {
	e2e.FollowLab
	http *http.Client
}

func signInToConsole(fl e2e.FollowLab, name, role string) consoleClient {
	c := consoleClient{fl, lab.HTTPClient(lab.ClientNamespace, time.Minute)}
	c.http.Transport.(*http.Transport).TLSClientConfig = &tls.Config{InsecureSkipVerify: true}
	c.http.Jar, _ = cookiejar.New(nil) // it has no options that could be wrong

	_, key, _ := strings.Cut(fl.CLI(1, "console", "user", "create", "--safe-policy=false", "--role", role,
		name), "#invite=")
	fl.Check(c.post("/auth/accept", wire.SignInForm{Key: key, Password: "a long walk by the shoal"}, nil))
	return c
}

func (c consoleClient) post(path string, in, out any) error {
	body, err := json.Marshal(in)
	c.Check(err)
	resp, err := c.http.Post(c.ListenerURL(1)+path, "application/json", bytes.NewReader(body))
	c.Check(err)
	defer resp.Body.Close()

	body, err = io.ReadAll(resp.Body)
	c.Check(err)
	if resp.StatusCode >= http.StatusBadRequest {
		return fmt.Errorf("%s: %s", path, body)
	}
	if out == nil {
		return nil
	}
	return json.Unmarshal(body, out)
}

// confirm previews an action, and confirms it with its questions, which a script gets as warnings.
func (c consoleClient) confirm(action string, in wire.Input) (preview wire.Preview, _ error) {
	in.Target = "shop"
	if err := c.post("/api/actions/"+action+"/preview", in, &preview); err != nil {
		return preview, err
	}

	in.Basis, in.Allow = preview.Basis, shoalapi.ListAllowValues(preview.Findings, shoalapi.SeverityQuestion)
	return preview, c.post("/api/actions/"+action, in, nil)
}

func (c consoleClient) deploy(file string) error {
	_, err := c.confirm("deploy", wire.Input{Files: []wire.File{{Name: "compose.yaml", Text: file}}})
	return err
}

func (c consoleClient) operate(command string) (steps []string) {
	action := command + "-stack"
	if command == "restore" {
		action = "rollback-with-data"
	}

	preview, err := c.confirm(action, wire.Input{})
	c.Check(err)

	verbs := map[cluster.OperationAction]string{"start": "Starting", "stop": "Stopping", "restart": "Restarting"}
	for _, step := range slices.Concat(preview.Stages...) {
		switch {
		case step.Object == cluster.KindStack: // its revisions, which the command line does not name
		case step.Action == cluster.OperationRemove:
			steps = append(steps, fmt.Sprint("Removing ", step.Object, " ", step.Name))
		default:
			steps = append(steps, verbs[step.Action]+" "+strings.TrimPrefix(step.Name, "shop_"))
		}
	}
	return steps
}
