package gate

import (
	"slices"

	"github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// openRoutes returns the routes that take no admin. docs/reference/access.md lists them too.
//
// The role is needed for some stack. That it is the right stack is checked by package control, or by the route's check.
func openRoutes() []route {
	specHeaders := []string{registry.AuthHeader, shoalapi.HeaderIfChanged, shoalapi.HeaderRollback}
	debugHeaders := []string{registry.AuthHeader, shoalapi.HeaderDebug}
	upgrade := []string{"Connection", "Upgrade"}
	return []route{
		viewer("GET", "/_ping"),
		viewer("HEAD", "/_ping"),
		viewer("GET", "/version"),
		viewer("GET", "/info"),
		viewer("GET", "/events"),
		operator("POST", "/auth"),
		viewer("GET", "/nodes"),
		viewer("GET", "/nodes/{id}"),
		viewer("GET", shoalapi.PathLevel),
		viewer("GET", shoalapi.PathPolicies),
		viewer("GET", shoalapi.PathMetrics),
		viewer("GET", shoalapi.PathRequests),
		viewer("GET", shoalapi.PathLogs),
		viewer("GET", shoalapi.PathActivity),
		viewer("GET", shoalapi.PathEdge).without("check"),
		viewer("GET", shoalapi.PathVolumes),

		viewer("GET", shoalapi.PathAlerts),
		viewer("GET", shoalapi.PathSilences),
		operator("POST", shoalapi.PathSilences),
		operator("DELETE", shoalapi.PathSilence),

		viewer("GET", shoalapi.PathVerdicts),
		viewer("GET", shoalapi.PathStack),
		viewer("GET", shoalapi.PathStackProgress),
		operator("POST", shoalapi.PathStackRevisions),
		operator("POST", shoalapi.PathStackRollback),
		operator("POST", shoalapi.PathStackRestore),
		operator("POST", shoalapi.PathStackOperations),
		operator("GET", shoalapi.PathStackOperations),
		operator("POST", shoalapi.PathStackProtection),
		operator("POST", shoalapi.PathStackMaintenance),
		operator("GET", shoalapi.PathRestrictions),
		operator("POST", shoalapi.PathUnlock),
		viewer("GET", shoalapi.PathStackSleep),
		operator("POST", shoalapi.PathStackSleep),
		operator("POST", shoalapi.PathStackWake),
		viewer("GET", shoalapi.PathPreviews),
		viewer("GET", shoalapi.PathPreview),
		operator("POST", shoalapi.PathPreviews),
		operator("DELETE", shoalapi.PathPreview),
		viewer("GET", shoalapi.PathVariableSets),
		viewer("GET", shoalapi.PathStackVariables),
		operator("POST", shoalapi.PathStackVariables),
		operator("DELETE", shoalapi.PathStackVariables),

		viewer("GET", "/services"),
		viewer("GET", "/services/{id}"),
		viewer("GET", "/services/{id}/logs"),
		viewer("GET", shoalapi.PathServiceSteps),
		viewer("GET", shoalapi.PathServiceExplain),
		viewer("GET", shoalapi.PathServiceAutoscale),
		viewer("GET", shoalapi.PathServiceCanary),
		viewer("GET", shoalapi.PathServiceSchedule),
		viewer("GET", shoalapi.PathSchedules),
		operator("POST", "/services/create").with(specHeaders...),
		operator("POST", "/services/{id}/update").with(specHeaders...),
		operator("DELETE", "/services/{id}").with(shoalapi.HeaderPlanned),
		operator("POST", shoalapi.PathServiceRun),
		operator("POST", shoalapi.PathServiceRebalance),
		operator("POST", shoalapi.PathServicePromote),

		operator("GET", shoalapi.PathImages),
		operator("POST", shoalapi.PathImages),
		operator("POST", shoalapi.PathFiles),
		operator("GET", shoalapi.PathFiles),
		operator("GET", shoalapi.PathBuilders),
		operator("POST", shoalapi.PathBuild).with(shoalapi.HeaderNode), // the leader checks it; see AllowBuilder

		// The leader checks the volume and the node; see AllowFolderUse.
		operator("POST", shoalapi.PathFolderState).with(shoalapi.HeaderNode),
		operator("POST", shoalapi.PathFolderUpload).with(shoalapi.HeaderNode),
		operator("POST", shoalapi.PathFolderPush).with(shoalapi.HeaderNode),
		operator("POST", shoalapi.PathFolderPull).with(shoalapi.HeaderNode),
		operator("POST", shoalapi.PathFolderCopies).with(shoalapi.HeaderNode),
		operator("POST", shoalapi.PathFolderNode),
		operator("POST", shoalapi.PathIgnoredFiles),

		viewer("GET", shoalapi.PathFollows),
		viewer("GET", shoalapi.PathFollow),
		operator("POST", shoalapi.PathFollow),
		operator("POST", shoalapi.PathFollowSync),
		operator("POST", shoalapi.PathFollowKey),
		operator("GET", shoalapi.PathFollowLog),
		operator("DELETE", shoalapi.PathFollow),

		viewer("GET", "/tasks"),
		viewer("GET", "/tasks/{id}"),
		viewer("GET", "/tasks/{id}/logs"),

		viewer("GET", "/containers/{name*}/json").by(inspectContainer).onNode(),
		viewer("GET", "/containers/{name*}/logs").by(readContainerLogs).onNode(),
		operator("POST", "/containers/{name*}/exec").by(createExec).onNode(),
		operator("POST", "/exec/{id}/start").by(useExec).with(upgrade...).onNode(),
		operator("POST", "/exec/{id}/resize").by(useExec).onNode(),
		operator("GET", "/exec/{id}/json").by(inspectExec).onNode(),
		operator("POST", "/containers/{name*}/kill").by(actAsShell).onNode(),
		operator("GET", "/containers/{name*}/top").by(lookInside).without("ps_args").onNode(), // ps runs on the host
		operator("HEAD", "/containers/{name*}/archive").by(lookInside).onNode(),
		operator("GET", "/containers/{name*}/archive").by(actAsShell).onNode(),
		operator("PUT", "/containers/{name*}/archive").by(writeFiles).onNode(),
		operator("POST", shoalapi.PathContainerTunnel).by(openTunnel).with(upgrade...).onNode(),

		operator("POST", shoalapi.PathServiceCommands),
		operator("DELETE", shoalapi.PathCommand),
		operator("POST", shoalapi.PathCommandKeep).by(keepCommand).onNode(),
		operator("POST", "/containers/{name*}/attach").by(attach).with(upgrade...).onNode(),
		operator("POST", "/containers/{name*}/resize").by(useCommand).onNode(),
		operator("POST", "/containers/{name*}/wait").by(useCommand).onNode(),

		operator("POST", "/containers/create").by(createDebugContainer).with(debugHeaders...).onNode(),
		operator("POST", "/images/create").by(pullDebugImage).with(debugHeaders...).onNode(),
		operator("POST", "/containers/{name*}/start").by(startDebugContainer).onNode(),

		operator("POST", shoalapi.PathDryRuns),
		operator("GET", shoalapi.PathDryRun),
		operator("DELETE", shoalapi.PathDryRun),
		operator("GET", "/distribution/{name*}/json").with(registry.AuthHeader),

		viewer("GET", "/secrets"),
		viewer("GET", "/secrets/{id}"),
		viewer("GET", shoalapi.PathSecretVersions),
		operator("POST", "/secrets/create"),
		operator("POST", "/secrets/{id}/update"),
		operator("DELETE", "/secrets/{id}"),
		operator("POST", shoalapi.PathSecretRotate),

		viewer("GET", "/configs"),
		viewer("GET", "/configs/{id}"),
		viewer("GET", shoalapi.PathConfigVersions),
		operator("POST", "/configs/create"),
		operator("POST", "/configs/{id}/update"),
		operator("DELETE", "/configs/{id}"),
		operator("POST", shoalapi.PathConfigRotate),

		viewer("GET", "/networks"),
		viewer("GET", "/networks/{id}"),
		operator("POST", "/networks/create").by(createNetwork),
		operator("DELETE", "/networks/{id}").by(removeNetwork),
	}
}

// route is a route of package httpapi that is open to a role. The zero value is closed.
type route struct {
	role    cluster.Role
	method  string
	pattern string
	// serve passes the request on, or returns its refusal.
	serve        func(*request) error
	headers      []string // beside commonHeaders
	closedParams []string
}

func viewer[P ~string](method string, pattern P) route {
	return route{
		role:    cluster.RoleViewer,
		method:  method,
		pattern: string(pattern),
		serve:   (*request).pass,
	}
}

func operator[P ~string](method string, pattern P) route {
	rt := viewer(method, pattern)
	rt.role = cluster.RoleOperator
	return rt
}

// by returns rt with a check of its own, which must end in [request.pass] or answer by itself.
func (rt route) by(serve func(*request) error) route {
	rt.serve = serve
	return rt
}

// with returns rt as a route that gets these headers too. One that gets [shoalapi.HeaderNode] must check it.
func (rt route) with(headers ...string) route {
	rt.headers = slices.Concat(rt.headers, headers)
	return rt
}

// onNode returns rt as a route that a task's node serves. Its check must call [request.sendTo].
func (rt route) onNode() route { return rt.with(shoalapi.HeaderNode) }

// without returns rt as a route on which these query parameters take an admin.
func (rt route) without(params ...string) route {
	rt.closedParams = params
	return rt
}
