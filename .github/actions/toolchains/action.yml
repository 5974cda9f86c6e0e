name: Toolchains
description: Installs the versions of Node, Go, Java, Maven and Python that the project requires.

runs:
  using: composite
  steps:
    - uses: actions/setup-node@v5
      with:
        node-version: 26
    - uses: actions/setup-go@v6
      with:
        go-version: '1.27'
        cache: false
    - uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: 25
    - uses: actions/setup-python@v6
      with:
        python-version: '3.15'
    # The runner's own Maven is older, and only fetches this one.
    - shell: bash
      working-directory: ${{ runner.temp }}
      env:
        MAVEN_VERSION: 3.10.3
      run: |
        archive="org.apache.maven:apache-maven:$MAVEN_VERSION:tar.gz:bin"
        mvn -B -q dependency:copy -Dartifact="$archive" -DoutputDirectory=.
        tar -xzf "apache-maven-$MAVEN_VERSION-bin.tar.gz"
        echo "$PWD/apache-maven-$MAVEN_VERSION/bin" >> "$GITHUB_PATH"
