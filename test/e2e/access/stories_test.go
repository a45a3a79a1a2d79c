package access_test

import (
	"bufio"
	"context"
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

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/browser"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/testsize"
)

// storyStack has a service to edit, one that eats memory, and one that is short of tasks on two nodes.
const storyStack = `services:
  api:
    image: busybox:latest
    command: [sh, -c, 'echo "$$GREETING on stdout"; echo "$$GREETING on stderr" >&2; exec sleep 9999']
    environment: {GREETING: hello}
    stop_signal: SIGKILL
    deploy:
      placement: {constraints: [node.role == worker]}
  report:
    image: busybox:latest
    command: [sh, -c, 'head -c 40000000 /dev/zero >/dev/shm/ballast; exec sleep 9999']
  worker:
    image: hello:1
    deploy:
      replicas: 3
      placement: {max_replicas_per_node: 1}
`

// story is one person at the console of a real swarm.
type story struct {
	*browser.Page
	tl   *e2e.TestLab
	turn int // the people use one swarm, one after another
	name string
}

func TestConsoleStories(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	b := browser.Start(t)
	prepareStories(tl)

	turn := 0 // counts only those who run, so that each can be selected alone
	for i, user := range storyUsers() {
		t.Run(user.String(), func(t *testing.T) {
			defer func() { turn++ }()

			user.Zone = zoneAtNight()
			tab := b.Open(t, startPersonalConsole(tl.ForSubtest(t)), user)
			for _, c := range []struct {
				title string
				tell  func(story)
			}{
				{"why a task does not start", story.explain},
				{"a request in old logs", story.searchLogs},
				{"a shell in a task", story.openShell},
				{"deploy after a diff", story.deploy},
				{"roll back", story.rollBack},
				{"follow the errors of a stack", story.followErrors},
				{"who ate the memory last night", story.findMemory},
				{"be told of a short service", story.getAlert},
				{"two swarms", story.switchSwarm},
			} {
				if !t.Run(c.title, func(t *testing.T) {
					c.tell(story{Page: tab.For(t), tl: tl.ForSubtest(t), turn: turn, name: fmt.Sprint("person", i)})
				}) {
					return // each story starts where the last one ended
				}
			}
		})
	}

	t.Run("other actions", func(t *testing.T) {
		tl := tl.ForSubtest(t)
		s := story{Page: b.Open(t, startPersonalConsole(tl), browser.Options{}), tl: tl}
		s.createStack()
		s.changeService()
		s.drainNode()
		s.loseManager()
	})
}

// storyUsers gives each screen a mouse or a keyboard or, in a full run, both.
func storyUsers() (users []browser.Options) {
	for i, screen := range browser.Screens() {
		screen.Keyboard = i%2 == 1
		users = append(users, screen)
		if testsize.IsFull() {
			screen.Keyboard = !screen.Keyboard
			users = append(users, screen)
		}
	}

	return users
}

// zoneAtNight returns a time zone in which it is between 02:00 and 03:00.
func zoneAtNight() string {
	return fmt.Sprintf("Etc/GMT%+d", (time.Now().UTC().Hour()+10)%24-12)
}

func prepareStories(tl *e2e.TestLab) {
	tl.CreateSwarm(2, 1)
	tl.CLI(3, "swarm", "init", "--advertise-addr", tl.Host(3).Addr)

	tl.RunScript("gone", "echo req=7f3a9c timed out; echo req=b00b00 served")
	tl.WaitFound(2, "req")
	tl.RemoveScripts("gone")

	file := filepath.Join(tl.T.TempDir(), "shop.yaml")
	if err := os.WriteFile(file, []byte(storyStack), 0o644); err != nil {
		tl.T.Fatal(err)
	}

	tl.CLI(1, "stack", "deploy", "--detach", "-c", file, "shop")
	tl.WaitRunning(1, "shop_worker", 2, time.Minute)
}

// startPersonalConsole runs `shoal console` for node1, with node3 as the context "staging", and returns its link.
func startPersonalConsole(tl *e2e.TestLab) string {
	config := tl.T.TempDir()
	host := func(n int) string { return "unix://." + strings.TrimPrefix(tl.Host(n).Socket, tl.Root) }
	client := func(args ...string) *exec.Cmd {
		cmd := exec.CommandContext(tl.T.Context(), filepath.Join(tl.Root, "bin", "shoal"), args...)
		cmd.Dir = tl.Root // the whole path may be too long for a socket
		cmd.Env = []string{"DOCKER_CONFIG=" + config, "HOME=" + config}
		return cmd
	}

	if out, err := client("context", "create", "staging", "--docker", "host="+host(3)).CombinedOutput(); err != nil {
		tl.T.Fatalf("%v: %s", err, out)
	}

	console := client("--host", host(1), "console", "--no-open")
	console.Stderr = tl.T.Output()
	out, err := console.StdoutPipe()
	if err == nil {
		err = console.Start()
	}
	if err != nil {
		tl.T.Fatal(err)
	}
	tl.T.Cleanup(func() { console.Wait() })

	link, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		tl.T.Fatal("shoal console printed no link: ", err)
	}
	return strings.TrimSpace(link)
}

func (s story) explain() {
	s.Press("Explain shop_worker")
	s.SeeIn("dialog", "1 task waiting", "node2 refused")
	s.Inspect()
	s.Press("Close")
}

func (s story) searchLogs() {
	s.Press("Logs", "7 days")
	s.Fill("Query", "7F3A9C")
	s.Press("Search")
	s.See("1 line ", "gone.1@node2 req=7f3a9c timed out")
	s.SeeNo("b00b00")
	s.Inspect()
}

func (s story) openShell() {
	s.Press("Overview", "shop_api", "Shell in shop_api.1")
	s.SeeIn("dialog", "on node2", "/ #")
	s.Type(`printf "\e[38;2;250;200;9m$GREETING $((6*7))\n"` + browser.Enter)
	s.SeeIn("dialog", "hello 42")
	s.Inspect()

	// Escape is for the program in the terminal, and must not close the dialog.
	s.Type("echo $((7*8)); head -n1 | od -c" + browser.Enter)
	s.SeeIn("dialog", "56")
	s.Type(browser.Escape + browser.Enter)
	s.SeeIn("dialog", "033")
	s.Press("Close")
}

// waitGreeting waits until the task of shop_api runs with this greeting.
func (s story) waitGreeting(want string) {
	s.tl.WaitFor(time.Minute, "shop_api greets with "+want, func(context.Context) error {
		if got, err := s.tl.TryCLI(1, "exec", "shop_api.1", "sh", "-c", "echo $GREETING"); got != want {
			return fmt.Errorf("got %q (%v)", got, err)
		}
		return nil
	})
}

func (s story) deploy() {
	s.Press("Stacks", "shop", "Edit")
	s.Fill("shop.yaml", strings.Replace(storyStack, "hello}", s.name+"}", 1))
	s.Press("Show changes")
	s.See("+ environment: {GREETING: " + s.name)
	s.SeeIn(".changes", "shop_api", s.name, "1 task")
	s.SeeNo("shop_report")
	s.Inspect()
	s.waitGreeting("hello")

	s.Press("Deploy this change")
	s.See("Deploys")
	s.waitGreeting(s.name)
}

func (s story) rollBack() {
	s.Press(fmt.Sprint("Roll back to revision ", 2*s.turn+1)) // each person adds two
	s.SeeIn(".changes", "shop_api", s.name, "hello")
	s.Inspect()
	s.Press("Roll back")
	s.waitGreeting("hello")
}

func (s story) followErrors() {
	s.Press("Logs")
	s.Fill("Query", "stack:shop stream:stderr")
	s.Press("Follow")
	s.See("Following new lines", "hello on stderr")

	s.tl.CLI(1, "exec", "shop_api.1", "sh", "-c", "echo news for "+s.name+" >/proc/1/fd/2")
	s.See("news for " + s.name)
	s.SeeNo("on stdout")
	s.Inspect()
}

func (s story) findMemory() {
	// The page would ask again only after 30 s.
	s.tl.WaitFor(time.Minute, "shop_report is measured", func(context.Context) error {
		if out, err := s.tl.TryCLI(1, "top", "--since", "4h"); !strings.Contains(out, "shop_report") {
			return fmt.Errorf("got %q (%v)", out, err)
		}
		return nil
	})

	s.Press("Overview", "Last night", "Sort by Peak memory")
	s.SeeIn("tbody tr", "shop_report", "MiB")
	s.Inspect()

	s.Press("shop_report")
	s.SeeIn(".graph:nth-child(2) .legend", "MiB")
}

// startChat stands in for Slack. It returns its URL, and a function that returns all that it has received.
func (s story) startChat() (url string, received func() string) {
	var listener net.Listener
	err := lab.Within("/run/netns/"+lab.ClientNamespace, func() (err error) {
		listener, err = net.Listen("tcp", lab.ClientAddr+":0")
		return err
	})
	if err != nil {
		s.tl.T.Fatal(err)
	}

	var mu sync.Mutex
	var messages strings.Builder
	server := &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		io.Copy(&messages, r.Body)
	})}
	go server.Serve(listener)
	s.tl.T.Cleanup(func() { server.Close() })

	return "http://" + listener.Addr().String(), func() string {
		mu.Lock()
		defer mu.Unlock()
		return messages.String()
	}
}

// getAlert adds a rule, because the built-in one gives a new service five minutes.
func (s story) getAlert() {
	s.Press("Alerts", "Add a rule")
	s.Fill("Name", s.name)
	s.Fill("Matching name", "shop_worker")
	s.Type("\tTasks\tBelow\t3")
	s.Fill("Fires after", "0")
	s.Press("Save", "Add a receiver")

	url, received := s.startChat()
	s.Fill("Name", s.name)
	s.Fill("URL", url)
	s.Press("Add")
	s.tl.WaitFor(2*time.Minute, "the chat is told", func(context.Context) error {
		if got := received(); !strings.Contains(got, "shop_worker") {
			return fmt.Errorf("it has received %q", got)
		}
		return nil
	})

	s.SeeIn("[aria-label='Open alerts']", "shop_worker", "warning")
	s.Inspect()
	s.Press("Remove rule "+s.name, "Remove", "Remove receiver "+s.name, "Remove")
	s.See("No notifications")
}

func (s story) switchSwarm() {
	s.Press("Swarms")
	s.See("2 of 2 nodes ready", "1 of 1 node ready")
	s.Inspect()

	s.Press("staging")
	s.See("Shoal staging", "node3", "No services yet")
}

func (s story) createStack() {
	s.Press("New stack")
	s.Fill("Name of the stack", "blog")
	s.Fill("compose.yaml", `services:
  web: {image: "hello:${TAG}"}
  tidy: {image: busybox, command: [echo, tidied], deploy: {mode: replicated-job}}`)
	s.Press("Show changes")
	s.SeeIn("[role=alert]", "TAG")

	s.Press("Variables and other files")
	s.Fill("Variables", "TAG=1")
	s.Press("Show changes", "Deploy this change")
	s.See("blog_web up 1/1", "blog_tidy done")

	s.Press("blog_tidy", "Run blog_tidy", "Run")
	s.tl.WaitFound(2, "tidied")
}

func (s story) changeService() {
	s.Press("blog", "blog_web", "Scale blog_web")
	s.Fill("Replicas", "0")
	s.SeeIn(".changes", "1 → 0")
	s.tl.CLI(1, "service", "scale", "--detach", "blog_web=2")
	s.Press("Scale")
	s.SeeIn("dialog", "nothing was applied", "2 → 0")
	s.Press("Scale")
	s.SeeIn(".summary", "0 of 0 tasks")

	s.Press("Change image of blog_web")
	s.Fill("Image", "hello:2")
	s.Press("Change image")
	s.SeeIn(".summary", "hello:2")
	s.Press("Roll back blog_web", "Roll back")
	s.SeeIn(".summary", "hello:1")

	s.Press("blog", "Remove blog", "Remove")
	s.SeeIn("h1", "Stacks")
	s.Until(`document.querySelectorAll("tbody tr").length === 1`)
}

func (s story) drainNode() {
	s.Press("Nodes", "node2", "Drain node2", "Drain")
	s.See("drained", "No task is running")
	s.Press("Activate node2", "Activate")
	s.See("shop_api.1 running")
	s.tl.WaitRunning(1, "shop_worker", 2, time.Minute)

	s.tl.CLI(1, "exec", "--tty", "shop_report.1", "true")
	s.tl.CLI(1, "exec", "shop_report.1", "true")
	s.Press("Audit log")
	s.See("node node2", "service blog_web")
	s.Until(`document.body.innerText.match(/task shop_report.1\s+shell\s+root/g)?.length === 1`)
	s.Inspect()
}

func (s story) loseManager() {
	s.Press("Swarms", "staging")
	s.See("All is well")
	if err := s.tl.Kill(s.tl.T.Context(), 3); err != nil {
		s.tl.T.Fatal(err)
	}
	s.See("Last known state", "shows the swarm as of", "node3")

	if err := s.tl.Start(s.tl.T.Context(), 3); err != nil {
		s.tl.T.Fatal(err)
	}
	s.See("All is well")
}
