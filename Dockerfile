# The image of "make release" without the license notices, for those who build with Docker or Buildah: docker build -t pemba .
FROM --platform=$BUILDPLATFORM docker.io/library/golang:1.27-trixie AS build
WORKDIR /src
COPY . .
ARG TARGETARCH
ARG VERSION
ARG COMMIT
RUN CGO_ENABLED=0 GOARCH=$TARGETARCH go build -trimpath -buildvcs=false -o /out/usr/bin/pemba \
    -ldflags "-s -w -X main.Version=$VERSION -X github.com/pemba-authz/pemba/bench.releaseCommit=$COMMIT" ./cmd/pemba
RUN install -D -m 0644 /etc/ssl/certs/ca-certificates.crt /out/etc/ssl/certs/ca-certificates.crt && install -d -m 1777 /out/tmp && mkdir /empty

FROM scratch
COPY --from=build /out/ /
COPY --from=build --chown=10001:10001 /empty/ /data/
USER 10001:10001
ENV PATH=/usr/bin PEMBA_DATA_DIR=/data/pemba
WORKDIR /data
VOLUME /data
EXPOSE 50051 7070 9464
ENTRYPOINT ["/usr/bin/pemba"]
CMD ["serve"]
