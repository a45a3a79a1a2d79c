package node

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/roles"
)

// viewersFields lists the planted fields that a viewer of their stack gets, each with all that is below it. Those of a
// previous spec and of a task's spec count as the service's. Add none that could hold a password.
var viewersFields = strings.Fields(`
	stack running output measured host
	Service_ID Service_Endpoint Service_UpdateStatus_State Service_Schedule_Runs Service_Canary Service_Sleep_Shortage
	Service_Spec_Name Service_Spec_EndpointSpec Service_Spec_UpdateConfig Service_Spec_RollbackConfig
	Service_Spec_TaskTemplate_ContainerSpec_Image Service_Spec_TaskTemplate_Placement
	Service_Spec_TaskTemplate_Resources Service_Spec_TaskTemplate_RestartPolicy Service_Spec_TaskTemplate_Runtime
	Task_ID Task_Name Task_NodeID Task_DesiredState Task_Status
	Config_ID Config_Spec_Name Network_ID Network_Spec_Name Secret_ID Secret_Spec_Name
	Volume_ID Volume_Name Volume_Home Volume_CopyOn Volume_Settings_Backup_Place Volume_Settings_Backup_Schedule
	Volume_Moving Volume_LastMove
	Alert_ID Alert_Level Alert_Outcome Alert_Rule Alert_Subject Alert_What Alert_Why Silence_ID Silence_Spec
	Follow_Spec_URL Follow_Spec_Ref Follow_Spec_Files Follow_Spec_EnvFiles Follow_Spec_Profiles Follow_Spec_Secret
	Follow_Spec_HookSecret Follow_Spec_HostKey Follow_Owner_Name Follow_Status_HostKey Follow_Status_Unreachable
	Follow_Status_Tried_Commit Follow_Status_Tried_State
	Follow_Status_Changed_Commit Follow_Status_Changed_State
	Follow_Spec_Report Follow_Spec_ReportSecret Follow_Spec_ReportURL Follow_Status_OfferedHostKey
	Follow_Attempts_ID Follow_Attempts_Result_Commit Follow_Attempts_Result_State
	Follow_Attempts_MissingVariables Follow_Attempts_NeedsAllow
	Audit_ID Audit_Action Audit_Detail Audit_Name Audit_Object Audit_Via Audit_Who Operation_Action
	Follow_Spec_Previews Follow_Status_Skipped Follow_PreviewOf
	Preview_Name Preview_Domain Preview_Branch Preview_Copied Preview_State
	Policy_Spec Maintenance_By
	Variables_Files Variables_Variables_File Variables_Variables_Name Variables_Variables_ChangedBy
	Variables_Unaccepted_File Variables_Unaccepted_Name
`)

// nodeFields lists those of a node that everybody gets.
var nodeFields = []string{"Node_ID", "Node_Description_Hostname", "Node_Description_Platform", "Node_Status_State"}

var asServiceField = strings.NewReplacer(
	"Service_PreviousSpec_", "Service_Spec_", "Task_Spec_", "Service_Spec_TaskTemplate_")

// isAmong reports whether a field is listed, or below one that is. Some responses change the case of a value.
func isAmong(listed []string, field string) bool {
	field = strings.ToLower(asServiceField.Replace(field)) + "_"
	return slices.ContainsFunc(listed, func(l string) bool { return strings.HasPrefix(field, strings.ToLower(l)+"_") })
}

// mayRead reports whether a person may find a planted field of an owner in a response.
func mayRead(who roles.Person, owner, field string) bool {
	switch stack := stackName(owner); {
	case isAmong([]string{"Node"}, field):
		return isAmong(nodeFields, field) || who.May(roles.See, "")
	case owner == otherStack && field == "Network_ID": // a task of the own stack is attached to it
		return true
	case isAmong(viewersFields, field):
		return who.May(roles.See, stack)
	default: // a host's settings, and kinds of record that are in no stack, are for admins
		return who.May(roles.SeeValues, stack) && isAmong(operatorsFields(), field)
	}
}

// operatorsFields lists the kinds of record that are in stacks, and the values that are planted in their labels.
var operatorsFields = sync.OnceValue(func() []string {
	fields := strings.Fields("variable label router rule step")
	for _, o := range plantedRecords(ownStack, time.Time{}) {
		fields = append(fields, reflect.TypeOf(o).Elem().Name())
	}
	return fields
})

func personWith(grants ...cluster.Grant) roles.Person {
	return roles.Person{Name: cluster.FormatGrants(grants), Via: "token", Grants: grants}
}

// The test takes its routes from the router and the gate, and its records from the table of kinds, so it covers new
// ones by itself.
func TestPlantedValuesStayHidden(t *testing.T) {
	w := newPlantedSwarm(t)
	operator, viewer := personWith("operator:shop"), personWith("viewer:shop")
	attempts := w.listAttempts(operator)

	t.Run("in every response", func(t *testing.T) {
		for _, who := range []roles.Person{operator, viewer, personWith("operator")} {
			w.search(t, who, attempts)
		}

		found := w.search(t, personWith("operator:other", "viewer"), attempts)
		for _, field := range viewersFields {
			if !slices.ContainsFunc(found, func(f string) bool { return isAmong([]string{field}, f) }) {
				t.Errorf("no response had %s: the test is blind to it, or viewersFields is too long", field)
			}
		}
	})

	t.Run("in a dry run", func(t *testing.T) {
		w.reset(false)
		who := personWith("operator:shop", "viewer:other") // somebody with no dry run yet
		var run shoalapi.Created
		opened := w.call(who, attempt{method: http.MethodPost, target: shoalapi.PathDryRuns})
		if err := json.Unmarshal(opened.Body.Bytes(), &run); err != nil || run.ID == "" {
			t.Fatalf("%v, %s", err, opened.Body)
		}

		var previews []attempt
		for _, p := range attempts {
			if httpapi.NeedsOf(httptest.NewRequest(p.method, p.target, nil)).Previewable {
				p.dryRun = run.ID
				previews = append(previews, p)
			}
		}
		w.search(t, who, append(previews, attempt{method: http.MethodGet, target: shoalapi.PathDryRun.For(run.ID)}))
	})

	t.Run("as if absent", func(t *testing.T) {
		own := w.refs(ownStack)
		others := slices.DeleteFunc(slices.Clone(attempts), func(p attempt) bool {
			return slices.Contains(own, p.ref) || p.target == shoalapi.PathDryRuns // whose number is limited
		})

		with, without := w.collectAnswers(operator, others, false), w.collectAnswers(operator, others, true)
		for i, p := range others {
			if with[i] != without[i] {
				t.Errorf("%s %s %s\ngot  %.300s\nwant %.300s", p.method, p.target, p.body, with[i], without[i])
			}
		}
	})

	t.Run("in the console", func(t *testing.T) { checkConsoleViews(t, w, operator, viewer, personWith("operator")) })
	t.Run("by a label filter", func(t *testing.T) { checkLabelFilters(t, w, viewer) })
}

// search sends the requests, reports the planted values that who may not read, and returns the fields of all.
func (w *plantedSwarm) search(t *testing.T, who roles.Person, attempts []attempt) (fields []string) {
	found := map[string]bool{}
	for _, p := range attempts {
		w.reset(false)
		got := w.call(who, p)
		if strings.Contains(got.Body.String(), "internal server error") {
			t.Errorf("%s %s %s: a planted record makes the API panic: see makeReadable", p.method, p.target, p.body)
		}

		for _, m := range findPlanted(fmt.Sprint(got.Header(), got.Body)) {
			isEcho := got.Code >= http.StatusBadRequest && strings.Contains(p.ref, m[0])
			if isEcho || found[m[0]] {
				continue
			}

			found[m[0]], fields = true, append(fields, m[2])
			if !mayRead(who, m[1], m[2]) {
				t.Errorf("%s reads %s by %s %s %s", who.Name, m[0], p.method, p.target, p.body)
			}
		}
	}
	return fields
}

var (
	plantedValue = regexp.MustCompile(`planted-(shop|blog|none)-(\w+)`)
	plantedBytes = regexp.MustCompile(`cGxhbnRl[\w+/=]+`) // "plante" in base64
	timestamp    = regexp.MustCompile(`\d{4}-\d\d-\d\dT[\d:.]+`)
)

// findPlanted returns the values in a text, each with its owner and its field.
func findPlanted(text string) [][]string {
	for _, encoded := range plantedBytes.FindAllString(text, -1) {
		decoded, _ := base64.StdEncoding.DecodeString(encoded)
		text += " " + string(decoded)
	}
	return plantedValue.FindAllStringSubmatch(text, -1)
}

// collectAnswers returns what tells one answer to each request from another.
func (w *plantedSwarm) collectAnswers(who roles.Person, attempts []attempt, withoutRest bool) (answers []string) {
	for _, p := range attempts {
		w.reset(withoutRest)
		got := w.call(who, p)
		changes := p.method != http.MethodGet && got.Code < http.StatusMultipleChoices                // it has a new ID
		if changes || strings.Contains(p.target, shoalapi.PathMetrics) && got.Code == http.StatusOK { // points move
			got.Body.Reset()
		}
		answers = append(answers, fmt.Sprint(got.Code, " ", timestamp.ReplaceAllString(got.Body.String(), "")))
	}
	return answers
}

// listAttempts returns requests for every route that the gate opens to who, with every name of every record.
func (w *plantedSwarm) listAttempts(who roles.Person) (attempts []attempt) {
	refs := slices.Concat(w.refs(ownStack), w.refs(otherStack), w.refs(noStack))
	variable := regexp.MustCompile(`\{.*\}`)
	for _, method := range []string{"GET", "HEAD", "POST", "PUT", "DELETE"} {
		for _, pattern := range httpapi.Patterns(method) {
			first := attempt{method: method, target: variable.ReplaceAllString(pattern, "x") + "?filters=x"}
			answer := w.call(who, first).Body.String()
			if strings.Contains(answer, "may not call") {
				continue
			}

			switch {
			case variable.MatchString(pattern):
				for _, ref := range refs {
					target := variable.ReplaceAllLiteralString(pattern, url.PathEscape(ref)) + "?" + commonQuery
					attempts = append(attempts, newAttempt(method, target, `{"Data": "eA==", "Cmd": ["true"]}`, ref))
				}
			case method == http.MethodGet:
				attempts = append(attempts, w.listQueries(pattern, refs, strings.Contains(answer, "invalid filter"))...)
			default:
				attempts = append(attempts, listCreations(method, pattern, refs)...)
			}
		}
	}
	return attempts
}

func newAttempt(method, target, body, ref string) attempt {
	p := attempt{method: method, target: target, ref: ref}
	if method == http.MethodPost {
		p.body = body
	}
	return p
}

// commonQuery has the parameters that make routes say more.
const commonQuery = "stdout=1&details=1&verbose=1&status=1&insertDefaults=1&all=1&version=1&rollback=previous"

func (w *plantedSwarm) listQueries(path string, refs []string, takesFilters bool) (attempts []attempt) {
	common := commonQuery
	if path == "/events" {
		common += fmt.Sprintf("&since=1&until=%d.%09d", w.started.Unix(), w.started.Nanosecond())
	}

	add := func(ref string, query url.Values) {
		attempts = append(attempts, newAttempt(http.MethodGet, path+"?"+common+"&"+query.Encode(), "", ref))
	}
	add("", nil)
	add("", url.Values{"of": {"tasks"}, "limit": {"1"}})
	add("", url.Values{"of": {"nodes"}, "limit": {"2"}})
	attempts = append(attempts, newAttempt(http.MethodGet, "/v1.24"+path+"?"+common, "", ""))

	for _, ref := range refs {
		if !takesFilters {
			add(ref, url.Values{"name": {ref}, "volume": {ref}, "stack": {ref}, "service": {ref},
				"query": {"task:" + ref}})
			continue
		}

		for _, key := range []string{"id", "name", "service"} {
			add(ref, filterQuery(key, ref))
		}
	}

	add(stackName(otherStack), filterQuery("label", cluster.LabelStack+"="+stackName(otherStack)))
	add(stackName(otherStack), url.Values{"query": {"stack:" + stackName(otherStack)}})
	add("", filterQuery("runtime", "attachment"))
	return attempts
}

func filterQuery(key, value string) url.Values {
	return url.Values{"filters": {fmt.Sprintf(`{%q: [%q]}`, key, value)}}
}

// creations are bodies that take a name, or refer to one. A route ignores the fields that it does not know.
var creations = []string{
	`{"Name": "REF", LABELS, "Data": "eA==", "Stack": "REF", "For": 1000000000000, TEMPLATE}}`,
	`{"Name": "REF", LABELS, "Driver": "overlay", "Stack": "shop", "Service": "REF", "For": 1000000000000}`,
	`{"Name": "shop_new", LABELS, TEMPLATE, "Networks": [{"Target": "REF"}]}}`,
}

func listCreations(method, path string, refs []string) (attempts []attempt) {
	if path == shoalapi.PathDryRuns {
		return []attempt{{method: method, target: path}}
	}

	for _, ref := range refs {
		fill := strings.NewReplacer("REF", ref, "LABELS", fmt.Sprintf(`"Labels": {%q: "shop"}`, cluster.LabelStack),
			"TEMPLATE", `"TaskTemplate": {"ContainerSpec": {"Image": "hello:1"}`)
		for _, body := range creations {
			attempts = append(attempts, newAttempt(method, path, fill.Replace(body), ref))
		}
	}
	return attempts
}

// checkLabelFilters asks for the labels that a viewer does not get. An admin's answer shows that they are there.
func checkLabelFilters(t *testing.T, w *plantedSwarm, viewer roles.Person) {
	w.reset(false)
	filters := map[string]url.Values{
		"/services": filterQuery("label", planted(ownStack, "Service_Spec_Labels")),
		"/tasks":    filterQuery("label", planted(ownStack, "Task_Labels")),
		"/secrets":  filterQuery("label", planted(ownStack, "Secret_Spec_Labels")),
		"/configs":  filterQuery("label", planted(ownStack, "Config_Spec_Labels")),
		"/networks": filterQuery("label", planted(ownStack, "Network_Spec_Labels")),
		"/nodes":    filterQuery("node.label", planted(noStack, "Node_Spec_Labels")),
	}

	for _, path := range slices.Sorted(maps.Keys(filters)) {
		p := attempt{method: http.MethodGet, target: path + "?" + filters[path].Encode()}
		if got := w.call(roles.Admin("root", "socket"), p).Body.String(); !strings.Contains(got, "planted-") {
			t.Errorf("%s: an admin got %s, want the record", p.target, got)
		}
		if got := w.call(viewer, p).Body.String(); got != "[]\n" {
			t.Errorf("%s: got %s, want an empty list", p.target, got)
		}
	}
}
