# One image for the migration, the workers and the console. Only the first stage has git.
FROM python:3.14-bookworm AS build
ARG AWA_REPOSITORY
ARG AWA_COMMIT
WORKDIR /srv/shop
COPY install.sh requirements.txt ./
RUN sh install.sh "$AWA_REPOSITORY" "$AWA_COMMIT"
COPY . ./
# COPY keeps the modes of your files, but the programs run as another user.
RUN chmod -R a+rX .

FROM python:3.14-slim-bookworm
COPY --from=build /srv/shop /srv/shop
WORKDIR /srv/shop
ENV PATH=/srv/shop/.venv/bin:/usr/local/bin:/usr/bin:/bin
ENV PYTHONUNBUFFERED=1
ARG AWA_RELEASE
ENV AWA_RELEASE=$AWA_RELEASE
USER 65534
