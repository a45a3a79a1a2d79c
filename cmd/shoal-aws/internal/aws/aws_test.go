package aws_test

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/cmd/shoal-aws/internal/aws"
	"shoal.dev/shoal/internal/edge/cloud"
	"shoal.dev/shoal/internal/edge/dnszone"
	"shoal.dev/shoal/internal/edge/dnszone/zonetest"
	"shoal.dev/shoal/lab/awstest"
)

// fixture is an account with the manager i-1 and the worker i-2.
type fixture struct {
	*testing.T
	*awstest.Account
	manager *aws.Client
	worker  *aws.Client
}

// newClient returns the client of instance n. It can connect only to the stand-in, and sees no environment but env.
func (f *fixture) newClient(n byte, env map[string]string) *aws.Client {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, n)}}
	transport := &http.Transport{DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
		if "http://"+addr != f.URL {
			return nil, fmt.Errorf("%s is not the stand-in", addr)
		}

		return dialer.DialContext(ctx, network, addr)
	}}

	cfg := cloud.Config{
		Region:   awstest.Region,
		Swarm:    awstest.Swarm,
		Balancer: awstest.Balancer,
		Endpoint: f.URL,
		Metadata: f.URL,
	}
	return aws.New(cfg, transport, func(key string) string { return env[key] })
}

func (f *fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *fixture) wantError(err error, words ...string) {
	f.Helper()
	for _, word := range words {
		if err == nil || !strings.Contains(err.Error(), word) {
			f.Errorf("got %v, want an error with %q", err, word)
		}
	}
}

func (f *fixture) inject(operation string, codes ...string) {
	f.Edit(func(s *awstest.State) { s.Faults[operation] = codes })
}

// balance asks for ports such as "53/udp 80/tcp", each for a service of its own.
func (f *fixture) balance(list string) error {
	var ports []cloud.Port
	for text := range strings.FieldsSeq(list) {
		var p cloud.Port
		_, err := fmt.Sscanf(text, "%d/%s", &p.Port, &p.Protocol)
		f.must(err)
		p.Service = fmt.Sprint("web", p.Port)
		ports = append(ports, p)
	}

	return f.manager.Balance(f.Context(), ports)
}

// TestClient also checks that the template allows no action that its subtests do not need.
func TestClient(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	account := awstest.Start(t, listener, nil)
	pending := map[string]func(*fixture){
		"parameters":        testParameters,
		"credentials":       testCredentials,
		"launches":          testLaunches,
		"heartbeats":        testHeartbeats,
		"dependent actions": testDependentActions,
		"endings":           testEndings,
		"network":           testNetwork,
		"gone":              testGone,
		"protection":        testProtection,
		"failed machines":   testFailedMachines,
		"old template":      testOldTemplate,
		"ports":             testPorts,
		"protocols":         testProtocols,
		"interruptions":     testInterruptions,
		"foreign resources": testForeignResources,
		"limits":            testLimits,
		"ecr":               testECR,
		"route 53":          testRoute53,
		"route 53 pages":    testRoute53Pages,
	}

	used := map[string]int{}
	for name, test := range pending {
		account.Reset()
		account.Launch(1, "manager")
		account.Launch(2, "worker")
		t.Run(name, func(t *testing.T) {
			f := &fixture{T: t, Account: account}
			f.manager = f.newClient(1, nil)
			f.worker = f.newClient(2, nil)
			test(f)
			delete(pending, name)
		})
		maps.Copy(used, account.State().Calls)
	}

	for role, statements := range account.State().Policies {
		for _, s := range statements {
			for _, action := range s.Action {
				if len(pending) == 0 && s.Effect == "Allow" && used[role+" "+action] == 0 {
					t.Errorf("the %s's role allows %s, which is never used", role, action)
				}
			}
		}
	}
}

func testParameters(f *fixture) {
	ctx := f.Context()
	want := func(value string) {
		f.Helper()
		if got, err := f.worker.Get(ctx, "worker"); err != nil || got != value {
			f.Errorf("got %q, %v, want %q", got, err, value)
		}
	}

	f.Edit(func(s *awstest.State) { s.Parameters["/shoal/shop-vpc-0/worker"] = "an earlier stack's" })
	f.inject("GetParameter", "ThrottlingException")
	want("")

	f.inject("PutParameter", "LostResponse")
	f.must(f.manager.Create(ctx, "worker", "one"))
	f.must(f.manager.Create(ctx, "worker", "two"))
	want("one")

	f.must(f.manager.Put(ctx, "worker", "three"))
	want("three")

	f.DeployForRestore()
	if got, err := f.worker.Get(ctx, "first-1"); err != nil || got != "restore" {
		f.Errorf("with Restore=true, the first claim is %q, %v, want restore", got, err)
	}

	_, err := f.worker.Get(ctx, "manager")
	f.wantError(err, "GetParameter", "AccessDenied")
	f.wantError(f.worker.Put(ctx, "worker", "four"), "AccessDenied")
}

func testNetwork(f *fixture) {
	if got, err := f.manager.BalancerHost(f.Context()); err != nil || got != awstest.BalancerHost {
		f.Errorf("got %q, %v, want %q", got, err, awstest.BalancerHost)
	}

	const want = "[172.31.0.0/16 198.18.0.0/25]"
	if got, err := f.worker.HealthCheckers(f.Context()); err != nil || fmt.Sprint(got) != want {
		f.Errorf("got %v, %v, want %s", got, err, want)
	}

	_, err := f.newClient(3, nil).HealthCheckers(f.Context())
	f.wantError(err, "vpc-ipv4-cidr-blocks", "not a subnet")
}

func testCredentials(f *fixture) {
	get := func(c *aws.Client) error {
		_, err := c.Get(f.Context(), "manager")
		return err
	}

	f.must(get(f.manager))
	f.Edit(func(s *awstest.State) { s.Session++ })
	f.must(get(f.manager)) // the SDK replaces the expired credentials

	env := map[string]string{"AWS_ACCESS_KEY_ID": "manager.1", "AWS_SECRET_ACCESS_KEY": "stand-in"}
	f.must(get(f.newClient(9, env)))
	env["AWS_SECRET_ACCESS_KEY"] = "mistyped"
	f.wantError(get(f.newClient(9, env)), "SignatureDoesNotMatch")
	f.wantError(get(f.newClient(9, nil)), "role")

	f.Edit(func(s *awstest.State) {
		readAll := awstest.Statement{Effect: "Allow", Action: []string{"ssm:GetParameter"}, Resource: "*"}
		s.Policies["worker"] = append(s.Policies["worker"], readAll)
	})
	_, err := f.newClient(2, nil).Get(f.Context(), "manager")
	f.wantError(err, "AccessDenied")
}

func testLaunches(f *fixture) {
	for id, c := range map[string]*aws.Client{"i-1": f.manager, "i-2": f.worker} {
		for _, tt := range []struct {
			before, after string
			isOver        bool
		}{
			{"Pending", "Pending", false},
			{"Pending:Wait", "InService", true},
			{"Pending:Proceed", "Pending:Proceed", true},
			{"InService", "InService", true}, // also in a stack without the hook
			{"Terminating:Wait", "Terminating:Wait", true},
		} {
			f.Edit(func(s *awstest.State) { s.Instances[id].Lifecycle = tt.before })
			isOver, err := c.Admit(f.Context())
			if got := f.State().Instances[id].Lifecycle; err != nil || got != tt.after || isOver != tt.isOver {
				f.Errorf("%s is %s, over: %t, %v; want %+v", id, got, isOver, err, tt)
			}
		}
	}

	f.Launch(1, "manager")
	f.inject("CompleteLifecycleAction", "Broken")
	if isOver, err := f.manager.Admit(f.Context()); isOver || err == nil {
		f.Errorf("after a refusal: over: %t, %v", isOver, err)
	}
}

func testHeartbeats(f *fixture) {
	for _, state := range []string{"Pending", "Pending:Wait", "InService", "Terminating:Wait"} {
		f.Edit(func(s *awstest.State) { s.Instances["i-1"].Lifecycle = state })
		f.must(f.manager.ExtendLaunch(f.Context()))
	}

	if got := f.State().Instances["i-1"].Heartbeats; got != 1 {
		f.Errorf("got %d heartbeats, want 1", got)
	}
}

func testDependentActions(f *fixture) {
	allowed := f.State().Policies["manager"]
	for _, action := range []string{"ec2:DescribeVpcs", "ec2:DescribeInternetGateways"} {
		deny := awstest.Statement{Effect: "Deny", Action: []string{action}}
		f.Edit(func(s *awstest.State) { s.Policies["manager"] = append(slices.Clone(allowed), deny) })
		f.wantError(f.balance("80/tcp"), "CreateTargetGroup", "AccessDenied")
	}
}

func testEndings(f *fixture) {
	for id, c := range map[string]*aws.Client{"i-1": f.manager, "i-2": f.worker} {
		ending := func() time.Time {
			end, err := c.Ending(f.Context())
			f.must(err)
			return end
		}
		if end := ending(); !end.IsZero() {
			f.Errorf("%s ends at %v without a notice", id, end)
		}

		f.Edit(func(s *awstest.State) { s.Instances[id].Lifecycle = "Terminating" })
		if ending().IsZero() {
			f.Errorf("%s misses its group's notice", id)
		}
		f.wantError(c.Release(f.Context()), "CompleteLifecycleAction")

		f.Edit(func(s *awstest.State) {
			s.Instances[id].Lifecycle = "Terminating:Wait"
			s.Instances[id].SpotEnd = "2001-02-03T04:05:06Z"
		})
		f.must(c.Release(f.Context()))
		state := f.State().Instances[id].Lifecycle
		if end := ending(); end.Year() != 2001 || state != "Terminating:Proceed" {
			f.Errorf("%s ends at %v and is %s", id, end, state)
		}
	}
}

func testGone(f *fixture) {
	ids := []string{"i-1", "i-2", "i-3", "typed by hand"}
	f.Edit(func(s *awstest.State) {
		s.Instances["i-2"].Lifecycle = "Terminating:Wait"
		for n := range 60 {
			id := fmt.Sprint("i-a", n)
			s.Instances[id] = &awstest.Instance{Lifecycle: "Standby"}
			ids = append(ids, id)
		}
	})

	if gone, err := f.manager.Gone(f.Context(), ids); err != nil || !slices.Equal(gone, []string{"i-2", "i-3"}) {
		f.Errorf("gone: %q, %v", gone, err)
	}
}

func testProtection(f *fixture) {
	f.Edit(func(s *awstest.State) {
		s.Instances["i-2"].Lifecycle = "InService"
		s.Instances["i-3"] = &awstest.Instance{Lifecycle: "Terminating"}
	})
	for _, ids := range [][]string{{"i-2", "i-3", "i-4"}, {"i-2"}, nil} {
		f.must(f.manager.Protect(f.Context(), cloud.Machines{WithData: ids}))
	}

	s := f.State()
	if !s.Instances["i-2"].Protected || s.Calls["manager autoscaling:SetInstanceProtection"] != 1 {
		f.Errorf("%+v after %v", s.Instances["i-2"], s.Calls)
	}
}

func testFailedMachines(f *fixture) {
	f.Edit(func(s *awstest.State) {
		for n, role := range []string{"manager", "manager", "worker", "worker", "worker", "worker"} {
			s.Instances[fmt.Sprint("i-", n+1)] = &awstest.Instance{Role: role, Lifecycle: "InService", Unhealthy: true}
		}
		s.Instances["i-4"].Protected = true
		s.Instances["i-6"].Unhealthy = false
	})

	machines := cloud.Machines{Managers: []string{"i-1", "i-2"}, WithData: []string{"i-3"}, Up: []string{"i-1"}}
	f.inject("ModifyInstanceAttribute", slices.Repeat([]string{"UnauthorizedOperation"}, 4)...)
	f.wantError(f.manager.Protect(f.Context(), machines), "keeping the disk of", "shoal cloud scale")
	f.wantError(f.manager.Protect(f.Context(), machines), "i-3 has stopped", "i-4 has stopped", "shoal cloud ls")

	s := f.State()
	for id, want := range map[string]string{
		"i-1": "InService, disk kept: true", // it has been started again
		"i-2": "Terminating:Wait, disk kept: true",
		"i-3": "InService, disk kept: true",
		"i-4": "InService, disk kept: true",
		"i-5": "Terminating:Wait, disk kept: false",
		"i-6": "InService, disk kept: false", // only its daemon is down
	} {
		if got := fmt.Sprint(s.Instances[id].Lifecycle, ", disk kept: ", s.Instances[id].KeepsDisk); got != want {
			f.Errorf("%s is %q, want %q", id, got, want)
		}
	}
	if s.Instances["i-1"].Unhealthy {
		f.Error("i-1 is still unhealthy, although its node is up")
	}
}

func testOldTemplate(f *fixture) {
	wantHazard := func(want bool) {
		f.Helper()
		if got, err := f.manager.FindHazard(f.Context()); err != nil || (got != "") != want {
			f.Errorf("got %q, %v; want a hazard: %t", got, err, want)
		}
	}

	f.inject("SuspendProcesses", "AccessDenied", "AccessDenied")
	f.wantError(f.manager.Protect(f.Context(), cloud.Machines{}), "shoal cloud scale")
	wantHazard(true)

	f.must(f.manager.Protect(f.Context(), cloud.Machines{}))
	wantHazard(false)
}

func testPorts(f *fixture) {
	f.inject("CreateListener", "Throttling")
	for _, step := range [][2]string{
		{"53/udp 80/tcp 80/tcp", "53/UDP 80/TCP"},
		{"53/udp 53/tcp 65535/tcp 65535/udp", "53/TCP_UDP 65535/TCP_UDP"},
		{"", ""},
	} {
		f.must(f.balance(step[0]))
		f.must(f.CheckPorts(step[1]))

		before := f.State().Calls
		f.must(f.balance(step[0]))
		for call, count := range f.State().Calls {
			if count != before[call] && !strings.Contains(call, ":Describe") {
				f.Errorf("%q again: %s", step[0], call)
			}
		}
	}
}

// testInterruptions fails each step of a move from port 80 to 81, and then either goes on or goes back.
func testInterruptions(f *fixture) {
	for operation, codes := range map[string][]string{
		"DescribeTags":                   {"Broken"},
		"DeleteListener":                 {"Broken"},
		"DetachLoadBalancerTargetGroups": {"", "Broken"},
		"DeleteTargetGroup":              {"Broken"},
		"CreateTargetGroup":              {"Broken"},
		"AttachLoadBalancerTargetGroups": {"", "Broken"},
		"ModifyTargetGroupAttributes":    {"Broken"},
		"CreateListener":                 {"Broken"},
	} {
		for _, next := range []string{"81/tcp", "80/tcp"} {
			f.must(f.balance("80/tcp"))
			f.inject(operation, codes...)
			f.wantError(f.balance("81/tcp"), operation)

			f.must(f.balance(next))
			f.must(f.CheckPorts(strings.ToUpper(next)))
		}
	}
}

func testForeignResources(f *fixture) {
	// Give everything to an earlier stack of the same name, and leave port 81 only its target group.
	f.must(f.balance("80/tcp 81/tcp"))
	f.Edit(func(s *awstest.State) {
		delete(s.Listeners, awstest.Balancer+"/81")
		s.Listeners[awstest.Balancer+"/80"].Tag = "shop-vpc-0"
		for _, g := range s.TargetGroups {
			g.Tag = "shop-vpc-0"
		}
		s.Groups["worker"].Tag = "shop-vpc-0"
		s.Groups["manager"].Attached = nil
	})
	before := f.State()

	f.wantError(f.balance("80/tcp 81/tcp 82/tcp"), "port 80 of web80: it has a listener", "lacks the tag")
	f.must(f.CheckPorts("82/TCP"))
	f.must(f.balance(""))

	after := f.State()
	after.Calls = before.Calls
	after.Groups["manager"].Attached = nil
	if !reflect.DeepEqual(before, after) {
		f.Errorf("before: %+v\nafter: %+v", before, after)
	}
}

func testLimits(f *fixture) {
	f.wantError(f.balance("22/tcp 2377/tcp 9/sctp 80/tcp"), "22/tcp of web", "2377/tcp", "SCTP")
	f.must(f.CheckPorts("80/TCP"))

	ports := []cloud.Port{{Port: 8080, Protocol: "tcp", Service: "web"}}
	for n := range uint32(51) {
		ports = append(ports, cloud.Port{Port: 1000 + n, Protocol: "udp", Service: "rtp"})
	}

	f.wantError(f.manager.Balance(f.Context(), ports), "rtp has 51 ports")
	f.must(f.CheckPorts("8080/TCP"))

	fifty := "100/tcp"
	for port := 101; port < 150; port++ {
		fifty += fmt.Sprintf(" %d/tcp", port)
	}

	f.must(f.balance(fifty))
	failed, _ := f.balance("80/tcp " + fifty).(cloud.PortErrors)
	if len(failed) != 1 || !strings.Contains(failed["web80"], "all 50 listeners") {
		f.Errorf("the 51st port: %v", failed)
	}
	f.must(f.CheckPorts(strings.ToUpper(fifty)))
}

func testRoute53(f *fixture) {
	zonetest.Run(f.T, f.manager.Zone(zonetest.Zone, ""))

	zone := f.manager.Zone(zonetest.Zone, "Z1")
	outside, _ := dnszone.Set{Key: dnszone.Key{Name: "other.test", Type: dnszone.TXT}}.Replace([]string{"x"}, 60)
	f.wantError(zone.Apply(f.Context(), []dnszone.Change{outside}), "refuses the change: refused by")

	challenge, _ := dnszone.Set{Key: dnszone.Key{Name: zonetest.Zone, Type: dnszone.TXT}}.Replace([]string{"x"}, 60)
	id, err := zone.ApplyTracked(f.Context(), []dnszone.Change{challenge})
	f.must(err)
	for _, want := range []bool{false, true} {
		if got, err := zone.InSync(f.Context(), id); got != want || err != nil {
			f.Errorf("change %s is in sync: %v, %v; want %v", id, got, err, want)
		}
	}

	f.Edit(func(s *awstest.State) {
		s.Records["apex"] = `{"Name": "example.test.", "Type": "A", "AliasTarget": {}}`
	})
	apex := []dnszone.Key{{Name: zonetest.Zone, Type: dnszone.A}}
	_, err = zone.Read(f.Context(), apex)
	f.wantError(err, "is an alias")

	_, err = f.manager.Zone("other.test", "").Read(f.Context(), apex)
	f.wantError(err, "0 public hosted zones are named other.test")
}

// testRoute53Pages reads four names, of which the third is split over two pages.
func testRoute53Pages(f *fixture) {
	var keys []dnszone.Key
	var changes []dnszone.Change
	for _, host := range []string{"a.", "b.", "c.", "d."} {
		for _, kind := range []dnszone.Type{dnszone.A, dnszone.TXT} {
			key := dnszone.Key{Name: host + zonetest.Zone, Type: kind}
			change, _ := dnszone.Set{Key: key}.Replace([]string{"192.0.2.1"}, 60)
			keys = append(keys, key)
			changes = append(changes, change)
		}
	}

	zone := f.manager.Zone(zonetest.Zone, "Z1")
	f.must(zone.Apply(f.Context(), changes))
	sets, err := zone.Read(f.Context(), keys)
	f.must(err)

	requests := f.State().Calls["manager route53:ListResourceRecordSets"]
	if requests != 2 || slices.ContainsFunc(sets, func(s dnszone.Set) bool { return len(s.Values) != 1 }) {
		f.Errorf("%d requests read %+v", requests, sets)
	}
}
