package node

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/gate"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/engine/fake"
	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/logquery"
	"shoal.dev/shoal/internal/lib/usage"
	networkfake "shoal.dev/shoal/internal/network/fake"
	"shoal.dev/shoal/internal/node/config"
	"shoal.dev/shoal/test/freeport"
)

// The owners of planted values. A value reads planted-OWNER-PATH, so a response tells which field it has shown.
const (
	ownStack   = "shop"
	otherStack = "blog"
	noStack    = "none"
)

func planted(owner, path string) string { return "planted-" + owner + "-" + path }

// stackName returns an owner's stack. The other stack's name is itself a planted value.
func stackName(owner string) string {
	return map[string]string{ownStack: ownStack, otherStack: planted(otherStack, "stack")}[owner]
}

// plant fills every string below v, also in pointers, slices and maps, and puts the result into the owner's stack.
func plant(v reflect.Value, owner, path string) {
	switch v.Kind() {
	case reflect.String:
		v.SetString(planted(owner, path))
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		plant(v.Elem(), owner, path)
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			v.SetBytes([]byte(planted(owner, path)))
			return
		}
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		plant(v.Index(0), owner, path)
	case reflect.Map:
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		plant(key, owner, path)
		plant(value, owner, path)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
	case reflect.Struct:
		for field, value := range v.Fields() {
			if field.IsExported() {
				plantField(field, value, owner, path)
			}
		}
	}
}

func plantField(field reflect.StructField, v reflect.Value, owner, path string) {
	if !field.Anonymous {
		path += "_" + field.Name
	}
	plant(v, owner, path)

	switch value := v.Addr().Interface().(type) {
	case *map[string]string:
		if field.Name == "Labels" && owner != noStack {
			(*value)[cluster.LabelStack] = stackName(owner)
		}
	case *string:
		if field.Name == "Stack" {
			*value = stackName(owner)
		}
	}
}

// plantedRecords returns a record of every kind for an owner. Kinds that know no stack are left to noStack.
func plantedRecords(owner string, now time.Time) (records []cluster.Object) {
	for _, kind := range cluster.Kinds() {
		o := cluster.New(kind)
		v := reflect.ValueOf(o).Elem()
		plant(v, owner, v.Type().Name())
		makeReadable(o, owner, now)

		if name, stack := cluster.SubjectOf(o); stack != "" && stack == name && name == o.Key() { // keyed by its stack
			if owner == noStack {
				continue
			}
			v.FieldByName("ID").SetString(stackName(owner))
			if p, ok := o.(*cluster.Preview); ok {
				p.ID, p.Parent = cluster.PreviewStack(p.ID, "a"), p.ID
			}
		}
		if owner == noStack || hasStack(o) {
			records = append(records, o)
		}
	}
	return records
}

func hasStack(o cluster.Object) bool {
	switch o.(type) {
	case *cluster.Task, *cluster.Alert, *cluster.Audit, *cluster.Policy:
		return true
	}

	_, stack := cluster.SubjectOf(o)
	return stack != ""
}

// makeReadable sets the few fields without which the API would pass over a planted record.
func makeReadable(o cluster.Object, owner string, now time.Time) {
	switch o := o.(type) {
	case *cluster.Swarm:
		o.Level = cluster.Level
	case *cluster.Edge:
		o.Enabled = true
	case *cluster.Policy:
		if owner != noStack {
			o.Spec.Stacks = stackName(owner)
		}
		if owner == ownStack { // so that it refuses none of the operator's requests
			o.Spec = cluster.PolicySpec{Stacks: o.Spec.Stacks}
		}
	case *cluster.Silence:
		o.Until = now.Add(time.Hour)
	case *cluster.Volume:
		if owner != noStack {
			o.Owners = []string{"stack " + stackName(owner)}
		}
	case *cluster.Service:
		o.Spec.Labels[cluster.LabelSchedule] = "@daily"
		o.Spec.Labels["traefik.enable"] = "true"
		o.Spec.Labels["traefik.http.routers."+planted(owner, "router")+".rule"] = fmt.Sprintf(
			"Host(`%s.test`) && Header(`Key`, `%s`)", planted(owner, "host"), planted(owner, "rule"))
		o.UpdateStatus.Message = "pre_start " + planted(owner, "step")
		o.Spec.TaskTemplate.RestartPolicy.Condition = swarm.RestartPolicyConditionAny
		o.HookWait, o.Spec.Mode.Replicated.Replicas = nil, new(uint64(1))
	case *cluster.Task:
		o.ServiceID, o.ServiceName = planted(owner, "Service_ID"), planted(owner, "Service_Spec_Name")
		o.Side.Kind, o.Side.Hook = cluster.SidePreStart, 1
		o.Spec.NetworkAttachmentSpec = nil
		o.NetworksAttachments[0].Network.ID = planted(otherStack, "Network_ID") // as an admin may have done
	}
}

// plantedLogs has one line of each owner.
type plantedLogs struct{ LogStore }

func (plantedLogs) Search(_ context.Context, q *logquery.Query, _ logquery.Cursor, _ int) (logquery.Page, error) {
	var page logquery.Page
	for i, owner := range []string{ownStack, otherStack, noStack} {
		line := logquery.Line{Time: time.Unix(int64(i+1), 0), Text: planted(owner, "output")}
		line.Stack, line.TaskID = stackName(owner), planted(owner, "Task_ID")
		if q.SelectsTask(line.Source) {
			page.Lines = append(page.Lines, line)
		}
	}
	return page, nil
}

// plantedSwarm is a whole daemon with two running stacks. Its API answers from a copy of the records with the planted
// ones added, so that no planner, agent or job ever acts on those.
type plantedSwarm struct {
	t       *testing.T
	node    *localNode
	gate    http.Handler
	now     time.Time
	started time.Time
	running *store.Store // the real records, as they were when the stacks had started

	records     *store.Store // what the API answers from
	index       uint64       // of records, before any request
	withoutRest bool         // whether records lacks all that is not ownStack's
}

func newPlantedSwarm(t *testing.T) *plantedSwarm {
	w := &plantedSwarm{t: t, node: startPlantedDaemon(t), now: time.Now()}
	w.gate = w.node.newGate()

	addr := freeport.Address(t)
	w.mustCall("/swarm/init", swarm.InitRequest{ListenAddr: addr, AdvertiseAddr: addr})
	w.mustCall("/shoal/v1/swarm/finish-upgrade", nil)
	w.mustCall("/networks/create", network.CreateRequest{Name: planted(noStack, "bridge")})
	for _, owner := range []string{ownStack, otherStack, noStack} {
		w.runStack(owner)
	}

	waitUntil(t, "all tasks run", func() bool {
		tasks := slices.Collect(store.List[*cluster.Task](w.node.localRecords()))
		return len(tasks) == 3 && !slices.ContainsFunc(tasks, func(t *cluster.Task) bool {
			return t.Status.State != swarm.TaskStateRunning
		})
	})

	w.running, w.started = w.node.manager().Store().Fork(), time.Now()
	w.gate = gate.New(gate.Config{
		API:     w.node.wholeAPI(),
		Control: w.node.control,
		Records: func() *store.Snapshot { return w.records.Snapshot() },
	})
	w.reset(false)
	return w
}

func startPlantedDaemon(t *testing.T) *localNode {
	cfg := config.Config{DataRoot: t.TempDir(), HistorySize: "100MB", Labels: []string{planted(noStack, "Node_Labels")}}
	if err := durable.MkdirAll(cfg.DataRoot+"/swarm", 0o700); err != nil {
		t.Fatal(err)
	}

	eng, kernel := fakeEngine{Engine: fake.New()}, &networkfake.Network{}
	eng.AnyImage, eng.Sandboxes = true, kernel
	n := &localNode{cfg: cfg, log: slog.New(slog.DiscardHandler), id: planted(noStack, "engine")}
	n.budget = cfg.DiskBudget(0)
	n.liveCfg.Store(&cfg)
	n.wireAPI(Machine{
		Engine:       eng,
		Kernel:       fakeKernel{kernel},
		Logs:         plantedLogs{},
		ShuttingDown: func() bool { return false },
	})

	ready, done := make(chan struct{}), make(chan error, 1)
	go func() { done <- n.run(t.Context(), func(http.Handler) { close(ready) }) }()
	select {
	case <-ready:
	case err := <-done:
		t.Fatal(err)
	}

	t.Cleanup(func() {
		<-done
		eng.Close()
	})
	return n
}

// runStack starts a service that has output, events, audit entries and measurements.
func (w *plantedSwarm) runStack(owner string) {
	var spec swarm.ServiceSpec
	spec.Name = planted(owner, "running")
	spec.Labels = map[string]string{cluster.LabelStack: stackName(owner), cluster.LabelScaleMax: "1"}
	spec.Labels[cluster.LabelScaleCPU] = "50"
	spec.TaskTemplate.Resources = &swarm.ResourceRequirements{Limits: &swarm.Limit{NanoCPUs: 1e9}}
	spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{
		Image:  "hello:1",
		Args:   []string{"print", planted(owner, "output") + ";", "sleep"},
		Env:    []string{"KEY=" + planted(owner, "variable")},
		Labels: map[string]string{"key": planted(owner, "label")},
	}
	w.mustCall("/services/create", spec)

	subject := usage.Subject{ID: planted(owner, "measured"), Name: planted(owner, "measured"), Stack: stackName(owner)}
	history, at := w.node.member.Load().history, w.now.Add(-10*time.Minute).Truncate(usage.Interval)
	history.AddKills([]usage.Kill{{Subject: subject, At: at}})
	for _, kind := range []usage.Kind{usage.Services, usage.Tasks} {
		history.Add(kind, at, []usage.Measurement{{Subject: subject}})
	}
}

// reset undoes the requests so far. withoutRest leaves out the records of all but ownStack.
func (w *plantedSwarm) reset(withoutRest bool) {
	if w.records != nil && w.records.Index() == w.index && w.withoutRest == withoutRest {
		return
	}

	w.records, w.withoutRest = w.running.Fork(), withoutRest
	_, err := w.records.Update(w.t.Context(), func(tx *store.Tx) error {
		for _, owner := range []string{ownStack, otherStack, noStack} {
			for _, o := range plantedRecords(owner, w.now) {
				if owner == ownStack || !withoutRest || o.Kind() == cluster.KindNode || o.Key() == cluster.SingletonID {
					put(tx, o)
				}
			}
		}
		if withoutRest {
			removeRunning(tx, otherStack)
			removeRunning(tx, noStack)
		}
		return nil
	})
	if err != nil {
		w.t.Fatal(err)
	}

	w.index = w.records.Index()
	w.node.control.Activate(&control.Manager{
		NodeID:      w.node.manager().NodeID(),
		Store:       w.records,
		ReadBarrier: func(context.Context) error { return nil },
		Leader:      w.node.manager().NodeID,
	})
}

// put creates a record, or replaces one of the two singletons that every swarm has.
func put(tx *store.Tx, o cluster.Object) {
	var old cluster.Object
	switch o.(type) {
	case *cluster.Swarm:
		old = tx.Swarm()
	case *cluster.Authority:
		old, _ = store.Get[*cluster.Authority](tx.Snapshot, cluster.SingletonID)
	default:
		tx.Write(store.Create(o))
		return
	}

	*o.GetMeta(), *o.GetStateVersion() = *old.GetMeta(), *old.GetStateVersion()
	tx.Write(store.PutBoth(o))
}

func removeRunning(tx *store.Tx, owner string) {
	s, _ := tx.ServiceByName(planted(owner, "running"))
	tx.Write(store.Delete(s))
	for t := range tx.AllTasksOf(s.ID) {
		tx.Write(store.Delete(t))
	}
}

// refs returns the ways to name an owner's records: IDs, names, prefixes, containers and the stack.
func (w *plantedSwarm) refs(owner string) []string {
	s, _ := w.running.Snapshot().ServiceByName(planted(owner, "running"))
	refs := []string{s.ID, s.ID[:10], s.Spec.Name, "planted-" + owner, cmp.Or(stackName(owner), "planted-")}
	for t := range w.running.Snapshot().AllTasksOf(s.ID) {
		container := t.Status.ContainerStatus.ContainerID
		refs = append(refs, t.ID, t.Name(), t.Name()+"."+t.ID, container, container[:12])
	}

	for _, o := range plantedRecords(owner, w.now) {
		if name, _ := cluster.SubjectOf(o); owner != noStack || o.Kind() == cluster.KindNode {
			refs = append(refs, o.Key(), name)
		}
	}

	slices.Sort(refs)
	return slices.DeleteFunc(slices.Compact(refs), func(ref string) bool { return strings.Contains(ref, " ") })
}

// attempt is a request of the test.
type attempt struct {
	method, target, body string
	dryRun               string
	ref                  string // what it names
}

func (w *plantedSwarm) call(who roles.Person, p attempt) *httptest.ResponseRecorder {
	ctx, cancel := context.WithTimeout(roles.WithPerson(w.t.Context(), who), 30*time.Second)
	defer cancel()

	r := httptest.NewRequestWithContext(ctx, p.method, p.target, strings.NewReader(p.body))
	r.Header.Set("Content-Type", "application/json")
	if p.dryRun != "" {
		r.Header.Set(shoalapi.HeaderDryRun, p.dryRun)
	}

	response := httptest.NewRecorder()
	w.gate.ServeHTTP(response, r)
	return response
}

func (w *plantedSwarm) mustCall(path string, body any) {
	w.t.Helper()
	text, _ := json.Marshal(body)
	got := w.call(roles.Admin("root", "socket"), attempt{method: http.MethodPost, target: path, body: string(text)})
	if got.Code >= http.StatusMultipleChoices {
		w.t.Fatalf("%s: %d %s", path, got.Code, got.Body)
	}
}
