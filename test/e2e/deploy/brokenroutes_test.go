package deploy_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// TestAReleaseThatServesErrorsGoesBack has no health check. Its tasks run on a worker, which has no edge.
func TestAReleaseThatServesErrorsGoesBack(t *testing.T) {
	const stack = `name: s
services:
  web:
    image: hello:1
    command: [-status, "%d"]
    deploy:
      replicas: 2
      placement: {constraints: [node.role == worker]}
      update_config: {order: start-first, monitor: 1s}
      labels: {shoal.http: "http://web.example.test", shoal.ready.timeout: 10s}
`
	tl := e2e.NewLab(t, 2)
	tl.CreateSwarm(2, 1)
	tl.EnableEdge(1)
	tl.CLI(1, "deploy", "-f", tl.WriteTempFile(fmt.Sprintf(stack, 0)))
	waitPlainSites(tl, []int{1}, "s_web")

	visitors := visit(tl, 20, []int{1}, "s_web")
	wantBrokenRoute(tl, "web.example.test/", fmt.Sprintf(stack, 500))
	visitors.stop()
	if n := visitors.failures["s_web"]; n > 0 {
		t.Errorf("%d requests have failed, want none", n)
	}
}

// wantBrokenRoute deploys a file, and wants a rollback because of a 500 at the address.
func wantBrokenRoute(tl *e2e.TestLab, address, file string) {
	tl.T.Helper()
	_, err := tl.TryCLI(1, "deploy", "-f", tl.WriteTempFile(file))
	tl.T.Log(err)

	printed := strings.Join(strings.Fields(fmt.Sprint(err)), " ")
	for _, want := range []string{"answers GET " + address + " with status 500", "was rolled back"} {
		if !strings.Contains(printed, want) {
			tl.T.Errorf("the deploy has not printed %q", want)
		}
	}
}

// djangoSite refuses other host names, and redirects plain HTTP, before it gets to its view. $RELEASE says how the view
// behaves.
const djangoSite = `name: s
services:
  web:
    image: python:3.11
    command: python -m gunicorn --bind 0.0.0.0:8000 --chdir / app
    environment: {RELEASE: %s}
    configs: [{source: app, target: /app.py}]
    deploy:
      update_config: {order: start-first}
      labels: {shoal.http: www.example.test=8000, %s}
configs:
  app:
    content: |
      import os, time
      from django.conf import settings
      from django.core.wsgi import get_wsgi_application
      from django.http import Http404, HttpResponse
      from django.urls import path

      settings.configure(
          SECRET_KEY="lab", ROOT_URLCONF=__name__, ALLOWED_HOSTS=["www.example.test"],
          SECURE_SSL_REDIRECT=True, SECURE_PROXY_SSL_HEADER=("HTTP_X_FORWARDED_PROTO", "https"),
          MIDDLEWARE=["django.middleware.security.SecurityMiddleware", "django.middleware.common.CommonMiddleware"])
      release, started, visits = os.environ["RELEASE"], time.time(), []

      def page(request):
          if "no-root" in release and request.path == "/":
              raise Http404
          if "broken" in release:
              raise KeyError(release)
          if release == "warms-up" and time.time() < started + 25:
              return HttpResponse(status=503)
          if release == "slow" and not visits:
              time.sleep(12)
          visits.append(request.path)
          return HttpResponse(release)

      urlpatterns = [path("", page), path("shop", page)]
      application = get_wsgi_application()
`

// TestRoutesOfDjango wants sound releases to go live and broken ones to go back, all without a failed request.
func TestRoutesOfDjango(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	tl.NeedSoftware()
	tl.CreateSwarm(1, 1)
	edge := tl.EnableEdge(1)

	client := http.Client{Transport: edge.TransportTo(tl.Host(1).Addr), Timeout: time.Minute}
	visit := func(context.Context) error {
		_, err := e2e.ReadPage(client.Get("https://" + e2e.EdgeSite + "/shop"))
		return err
	}
	deploy := func(release string) {
		t.Log(tl.CLI(1, "deploy", "-f", tl.WriteTempFile(fmt.Sprintf(djangoSite, release, ""))))
	}

	deploy("first")
	tl.Check(lab.WaitPatiently(t.Context(), "the site answers", visit))

	ctx, stopVisits := context.WithCancel(t.Context())
	visitsEnded := make(chan struct{})
	go func() {
		defer close(visitsEnded)
		for tick := time.Tick(time.Second / 4); ctx.Err() == nil; <-tick {
			if err := visit(ctx); err != nil {
				t.Errorf("a request has failed: %v", err)
			}
		}
	}()
	defer func() {
		stopVisits()
		<-visitsEnded
	}()

	wantBrokenRoute(tl, e2e.EdgeSite+"/", fmt.Sprintf(djangoSite, "broken", ""))
	for _, release := range []string{"second", "slow", "warms-up", "no-root"} {
		deploy(release)
	}
	wantBrokenRoute(tl, e2e.EdgeSite+"/shop", fmt.Sprintf(djangoSite, "no-root-broken", "shoal.ready.path: /shop"))
}
