# Both images have the two daemons and meshctl. Build them from the root of the repository:
#   docker build -f deploy/ecs/Dockerfile -t mesh .
#   docker build -f deploy/ecs/Dockerfile --target tools -t mesh-tools .
# checkov:skip=CKV_DOCKER_2:The image has three programs. Each task definition has the health check of its own.
FROM rust:1.95-bookworm AS build
WORKDIR /mesh
COPY . .
RUN cargo build --locked --release -p mesh-agent -p mesh-coordinator -p meshctl --bins \
 && mkdir -p /out/usr/bin \
 && cp target/release/mesh-agent target/release/mesh-coordinator target/release/meshctl /out/usr/bin/

# For agents whose steps run aws, curl, kubectl or psql. kubectl supports clusters within one minor version of its own.
FROM debian:bookworm-slim AS tools
COPY --from=public.ecr.aws/aws-cli/aws-cli:2.37.12 /usr/local/aws-cli /usr/local/aws-cli
COPY --from=registry.k8s.io/kubectl:v1.35.3 /bin/kubectl /usr/local/bin/kubectl
RUN apt-get update \
 && apt-get install --yes --no-install-recommends ca-certificates curl postgresql-client \
 && rm -rf /var/lib/apt/lists/* \
 && ln -s /usr/local/aws-cli/v2/current/bin/aws /usr/local/bin/aws \
 && useradd --uid 65532 --user-group --create-home nonroot \
 && aws --version && curl --version && kubectl version --client && psql --version
COPY --from=build /out/ /
USER 65532:65532
ENTRYPOINT ["/usr/bin/mesh-agent"]

# The default image. The C library and CA certificates, and nothing else: no shell, no package manager. Its user is 65532.
FROM gcr.io/distroless/cc-debian12:nonroot
COPY --from=build /out/ /
USER 65532:65532
ENTRYPOINT ["/usr/bin/mesh-agent"]
