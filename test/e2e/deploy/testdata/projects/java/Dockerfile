FROM openjdk:17 AS build
WORKDIR /build
RUN mkdir lib && cd /usr/share/java && cp servlet-api.jar jetty9-server.jar jetty9-servlet.jar jetty9-security.jar \
    jetty9-http.jar jetty9-io.jar jetty9-util.jar /build/lib
COPY src src
RUN javac -J-XX:TieredStopAtLevel=1 -cp 'lib/*' -d classes src/*.java
COPY resources classes

FROM openjdk:17
WORKDIR /app
COPY --from=build /build/lib lib
COPY --from=build /build/classes classes
EXPOSE 8080
ENTRYPOINT ["java", "-cp", "classes:lib/*", "Application"]
