package cloudtest

import (
	"encoding/json"
	"fmt"
	"html"
	"io"
	"maps"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
)

const (
	// Region is a region that AWS does not have.
	Region    = "lab-test-1"
	accountID = "123456789012"
	userKey   = "user"
	// AWSSecret is the secret key of the user and, as in package awstest, of the machines.
	AWSSecret = "stand-in"
)

// authorization captures the key, the day, the service, the signed headers and the signature.
var authorization = regexp.MustCompile(`^AWS4-HMAC-SHA256 Credential=([^/]+)/(\d+)/` + Region +
	`/(\w+)/aws4_request, ?SignedHeaders=([^,]+), ?Signature=(\w+)$`)

// AWS is one region of an account. Of a stack, it models only the parameters, the Auto Scaling groups, and what the
// swarm's leader creates.
type AWS struct {
	hosts   Hosts
	address string

	mu         sync.Mutex // guards the rest
	requests   int
	calls      map[string]bool
	stacks     []*stack
	groups     []*group
	keyPairs   map[string]bool
	buckets    map[string]map[string][]byte
	parameters map[string]bool
	// targetGroups holds the value of each group's tag "shoal", and listeners each listener's target group, by ARN.
	targetGroups map[string]string
	listeners    map[string]string
}

// awsRefusal is the code of an error response.
type awsRefusal string

// element is a piece of XML.
type element string

// NewAWS returns an account with a stack "blog" from another template, and with what another swarm has left. The load
// balancer of each new stack has the given address.
func NewAWS(hosts Hosts, address string) *AWS {
	return &AWS{
		hosts:        hosts,
		address:      address,
		calls:        map[string]bool{},
		stacks:       []*stack{{name: "blog", status: "CREATE_COMPLETE", template: &template{Description: "A blog"}}},
		keyPairs:     map[string]bool{"prod": true},
		buckets:      map[string]map[string][]byte{"prod": {"photo": nil}},
		parameters:   map[string]bool{"/shoal/prod-vpc-0/manager": true},
		targetGroups: map[string]string{"arn:shoal-earlier": "prod-vpc-0", "arn:blog": ""},
		listeners:    map[string]string{"arn:blog/80": "arn:blog"},
	}
}

// Environment implements [Account]. It also turns off the search for a metadata service.
func (*AWS) Environment(endpoint string) []string {
	return []string{
		"AWS_ENDPOINT_URL=" + endpoint, "AWS_REGION=" + Region, "AWS_EC2_METADATA_DISABLED=true",
		"AWS_ACCESS_KEY_ID=" + userKey, "AWS_SECRET_ACCESS_KEY=" + AWSSecret,
		"AWS_CONFIG_FILE=" + os.DevNull, "AWS_SHARED_CREDENTIALS_FILE=" + os.DevNull,
	}
}

// List implements [Account].
func (a *AWS) List() (lines []string) {
	a.mu.Lock()
	defer a.mu.Unlock()

	a.advance()
	for _, s := range a.stacks {
		if s.status != "DELETE_COMPLETE" {
			lines = append(lines, fmt.Sprintf("stack %s %s with %s managers and %s workers",
				s.name, s.status, s.parameters["Managers"], s.parameters["Workers"]))
		}
	}
	for _, g := range a.groups {
		lines = append(lines, fmt.Sprint("group ", g.name, " of ", g.min, " to ", g.desired))
		for _, i := range g.instances {
			lines = append(lines, fmt.Sprint("instance ", i.id, " of ", g.name, " ", i.lifecycle, " ", i.tags))
		}
	}

	add := func(kind string, names []string) {
		for _, name := range names {
			lines = append(lines, kind+" "+name)
		}
	}
	for name, objects := range a.buckets {
		lines = append(lines, fmt.Sprint("bucket ", name, " ", sortedKeys(objects)))
	}
	add("key pair", sortedKeys(a.keyPairs))
	add("parameter", sortedKeys(a.parameters))
	add("target group", sortedKeys(a.targetGroups))
	add("listener", sortedKeys(a.listeners))

	slices.Sort(lines)
	return lines
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

// Calls returns the IAM actions that the user has needed so far, sorted.
func (a *AWS) Calls() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return sortedKeys(a.calls)
}

func (a *AWS) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	claim := authorization.FindStringSubmatch(r.Header.Get("Authorization"))
	if err != nil || claim == nil {
		writeRefusal(w, "", "MissingAuthenticationToken")
		return
	}

	key, service := claim[1], claim[3]
	if key != userKey {
		a.serveMachine(w, r, claim)
		return
	}

	a.mu.Lock()
	defer a.mu.Unlock()

	a.advance()
	a.requests++
	switch {
	case a.requests%throttleEvery == 0:
		writeRefusal(w, service, map[string]awsRefusal{"s3": "SlowDown", "ec2": "RequestLimitExceeded"}[service])
	case service == "s3":
		a.serveS3(w, r, body)
	case service == "ssm":
		a.serveParameters(w, r, body)
	default:
		a.serveQuery(w, service, body)
	}
}

// writeRefusal answers in the service's protocol. The empty code stands for throttling.
func writeRefusal(w http.ResponseWriter, service string, code awsRefusal) {
	if code == "" {
		code = "ThrottlingException"
	}

	status := map[awsRefusal]int{"SlowDown": 503, "NoSuchBucket": 404, "AccessDenied": 403}[code]
	w.WriteHeader(max(status, http.StatusBadRequest))

	details := el("Error", el("Code", code), el("Message", "refused by the mock"))
	switch service {
	case "ssm":
		fmt.Fprintf(w, `{"__type": %q}`, code)
	case "s3":
		fmt.Fprint(w, details)
	case "ec2":
		fmt.Fprint(w, el("Response", el("Errors", details)))
	default:
		fmt.Fprint(w, el("ErrorResponse", details))
	}
}

// el returns an XML element. It escapes the children that are not elements.
func el(name string, children ...any) element {
	var b strings.Builder
	for _, child := range children {
		switch child := child.(type) {
		case element:
			b.WriteString(string(child))
		case []element:
			for _, item := range child {
				b.WriteString(string(item))
			}
		default:
			b.WriteString(html.EscapeString(fmt.Sprint(child)))
		}
	}
	return element("<" + name + ">" + b.String() + "</" + name + ">")
}

// operation answers a request of the query protocol, with an [awsRefusal] or with the elements of its result.
type operation func(*AWS, url.Values) any

var operations = map[string]operation{
	"sts:GetCallerIdentity": func(*AWS, url.Values) any { return el("Account", accountID) },

	"cloudformation:CreateStack":            (*AWS).createStack,
	"cloudformation:DeleteStack":            (*AWS).deleteStack,
	"cloudformation:DescribeStackEvents":    (*AWS).describeStackEvents,
	"cloudformation:DescribeStackResources": (*AWS).describeStackResources,
	"cloudformation:DescribeStacks":         (*AWS).describeStacks,
	"cloudformation:UpdateStack":            (*AWS).updateStack,

	"autoscaling:DeleteAutoScalingGroup":              (*AWS).deleteGroup,
	"autoscaling:DescribeAutoScalingGroups":           (*AWS).describeGroups,
	"autoscaling:DescribeScalingActivities":           (*AWS).describeActivities,
	"autoscaling:TerminateInstanceInAutoScalingGroup": (*AWS).terminateInstance,
	"autoscaling:UpdateAutoScalingGroup":              (*AWS).updateGroup,

	"ec2:CreateTags":            (*AWS).createTags,
	"ec2:DeleteKeyPair":         (*AWS).deleteKeyPair,
	"ec2:DescribeInstanceTypes": (*AWS).describeInstanceTypes,
	"ec2:DescribeInstances":     (*AWS).describeInstances,
	"ec2:DescribeKeyPairs":      (*AWS).describeKeyPairs,
	"ec2:GetConsoleOutput":      (*AWS).getConsoleOutput,
	"ec2:ImportKeyPair":         (*AWS).importKeyPair,

	"elasticloadbalancing:DeleteListener":       (*AWS).deleteListener,
	"elasticloadbalancing:DeleteTargetGroup":    (*AWS).deleteTargetGroup,
	"elasticloadbalancing:DescribeListeners":    (*AWS).describeListeners,
	"elasticloadbalancing:DescribeTags":         (*AWS).describeTags,
	"elasticloadbalancing:DescribeTargetGroups": (*AWS).describeTargetGroups,
}

func (a *AWS) serveQuery(w http.ResponseWriter, service string, body []byte) {
	form, err := url.ParseQuery(string(body))
	name := form.Get("Action")
	answer := operations[service+":"+name]
	if err != nil || answer == nil {
		writeRefusal(w, service, "InvalidAction")
		return
	}

	if service != "sts" { // which needs no permission
		a.calls[service+":"+name] = true
	}

	result := answer(a, form)
	if result == nil {
		result = element("")
	}
	if refusal, isRefused := result.(awsRefusal); isRefused {
		writeRefusal(w, service, refusal)
	} else if service == "ec2" {
		fmt.Fprint(w, el(name+"Response", result))
	} else {
		fmt.Fprint(w, el(name+"Response", el(name+"Result", result)))
	}
}

// readList returns the values of PREFIX.1, PREFIX.2 and so on.
func readList(form url.Values, prefix string) (values []string) {
	for n := 1; form.Has(fmt.Sprint(prefix, ".", n)); n++ {
		values = append(values, form.Get(fmt.Sprint(prefix, ".", n)))
	}
	return values
}

// pageOf returns one page of a list, with the token of the next.
func pageOf(list string, items []element, tokenName, token string) []element {
	number, _ := strconv.Atoi(token)
	page, hasMore := cutPage(items, number)
	if hasMore {
		return []element{el(list, page), el(tokenName, number+1)}
	}
	return []element{el(list, page)}
}

func (a *AWS) serveParameters(w http.ResponseWriter, r *http.Request, body []byte) {
	var req struct {
		Path, NextToken string
		Names           []string
	}
	_, name, _ := strings.Cut(r.Header.Get("X-Amz-Target"), ".")
	a.calls["ssm:"+name] = true

	response := map[string]any{}
	switch err := json.Unmarshal(body, &req); {
	case err == nil && name == "GetParametersByPath":
		var found []map[string]string
		for _, path := range sortedKeys(a.parameters) {
			if strings.HasPrefix(path, req.Path+"/") {
				found = append(found, map[string]string{"Name": path})
			}
		}

		number, _ := strconv.Atoi(req.NextToken)
		page, hasMore := cutPage(found, number)
		response["Parameters"] = page
		if hasMore {
			response["NextToken"] = strconv.Itoa(number + 1)
		}
	case err == nil && name == "DeleteParameters" && len(req.Names) > 0 && len(req.Names) <= 10:
		maps.DeleteFunc(a.parameters, func(path string, _ bool) bool { return slices.Contains(req.Names, path) })
	default:
		writeRefusal(w, "ssm", "ValidationException")
		return
	}
	_ = json.NewEncoder(w).Encode(response) // the client may be gone
}

func (a *AWS) describeTargetGroups(form url.Values) any {
	var found []element
	for _, arn := range sortedKeys(a.targetGroups) {
		name := strings.TrimPrefix(arn, "arn:")
		found = append(found, el("member", el("TargetGroupArn", arn), el("TargetGroupName", name)))
	}
	return pageOf("TargetGroups", found, "NextMarker", form.Get("Marker"))
}

func (a *AWS) describeTags(form url.Values) any {
	var found []element
	for _, arn := range readList(form, "ResourceArns.member") {
		tag := el("member", el("Key", "shoal"), el("Value", a.targetGroups[arn]))
		found = append(found, el("member", el("ResourceArn", arn), el("Tags", tag)))
	}
	return el("TagDescriptions", found)
}

func (a *AWS) deleteTargetGroup(form url.Values) any {
	if slices.Contains(slices.Collect(maps.Values(a.listeners)), form.Get("TargetGroupArn")) {
		return awsRefusal("ResourceInUse")
	}

	delete(a.targetGroups, form.Get("TargetGroupArn"))
	return nil
}

func (a *AWS) describeListeners(form url.Values) any {
	var found []element
	for _, arn := range sortedKeys(a.listeners) {
		if strings.HasPrefix(arn, form.Get("LoadBalancerArn")+"/") {
			found = append(found, el("member", el("ListenerArn", arn)))
		}
	}
	return pageOf("Listeners", found, "NextMarker", form.Get("Marker"))
}

func (a *AWS) deleteListener(form url.Values) any {
	if a.listeners[form.Get("ListenerArn")] == "" {
		return awsRefusal("ListenerNotFound")
	}

	delete(a.listeners, form.Get("ListenerArn"))
	return nil
}
