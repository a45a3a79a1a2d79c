package lab_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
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
	tl := newTestLab(t, 2)
	tl.createSwarm(2, 1)
	tl.enableEdge(1)
	tl.shoal(1, "deploy", "-f", tl.writeTempFile(fmt.Sprintf(stack, 0)))
	tl.waitPlainSites([]int{1}, "s_web")

	visitors := tl.visit(20, []int{1}, "s_web")
	tl.wantBrokenRoute("web.example.test/", fmt.Sprintf(stack, 500))
	visitors.stop()
	if n := visitors.failures["s_web"]; n > 0 {
		t.Errorf("%d requests have failed, want none", n)
	}
}

// wantBrokenRoute deploys a file, and wants a rollback because of a 500 at the address.
func (tl *testLab) wantBrokenRoute(address, file string) {
	tl.t.Helper()
	_, err := tl.tryShoal(1, "deploy", "-f", tl.writeTempFile(file))
	tl.t.Log(err)

	printed := strings.Join(strings.Fields(fmt.Sprint(err)), " ")
	for _, want := range []string{"answers GET " + address + " with status 500", "was rolled back"} {
		if !strings.Contains(printed, want) {
			tl.t.Errorf("the deploy has not printed %q", want)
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
	tl := newTestLab(t, 1)
	tl.needSoftware()
	tl.createSwarm(1, 1)
	edge := tl.enableEdge(1)

	client := http.Client{Transport: edge.transportTo(tl.Host(1).Addr), Timeout: time.Minute}
	visit := func(context.Context) error {
		_, err := readPage(client.Get("https://" + edgeSite + "/shop"))
		return err
	}
	deploy := func(release string) {
		t.Log(tl.shoal(1, "deploy", "-f", tl.writeTempFile(fmt.Sprintf(djangoSite, release, ""))))
	}

	deploy("first")
	tl.check(lab.WaitPatiently(t.Context(), "the site answers", visit))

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

	tl.wantBrokenRoute(edgeSite+"/", fmt.Sprintf(djangoSite, "broken", ""))
	for _, release := range []string{"second", "slow", "warms-up", "no-root"} {
		deploy(release)
	}
	tl.wantBrokenRoute(edgeSite+"/shop", fmt.Sprintf(djangoSite, "no-root-broken", "shoal.ready.path: /shop"))
}
